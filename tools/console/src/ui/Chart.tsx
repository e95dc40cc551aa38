import { useLayoutEffect, useRef } from "preact/hooks";
import uPlot from "uplot";
import { theme } from "../app/theme";
import { useStore } from "../lib/store";

export interface Series {
  label: string;
  /** Null leaves a gap. */
  values: (number | null)[];
}

interface Props {
  seconds: number[];
  series: Series[];
  format: (value: number | null) => string;
  /** Puts the ticks at powers of two, for sizes. */
  binary?: boolean;
}

const HEIGHT = 170;
const COLOURS = 7;
const WINDOW_SECONDS_MIN = 60;
const clock = (seconds: number) => new Date(seconds * 1000).toLocaleTimeString("en-GB");

function plotOptions(element: HTMLElement, labels: string[], format: Props["format"], binary: boolean): uPlot.Options {
  // A canvas cannot refer to CSS variables.
  const style = getComputedStyle(element);
  const colour = (name: string) => style.getPropertyValue(`--${name}`).trim();
  const axis = {
    stroke: colour("text-muted"),
    font: `11px ${style.fontFamily}`,
    ticks: { show: false },
    grid: { stroke: colour("line-soft"), width: 1 },
  };
  const line = (label: string, at: number): uPlot.Series => {
    const stroke = colour(`series-${at % COLOURS}`);
    // The legend shows the newest value unless the pointer is on the chart.
    const value = (plot: uPlot, hovered: number | null, series: number, index: number | null) =>
      format(index === null ? newest(plot.data[series] ?? []) : hovered);
    return {
      label,
      stroke,
      fill: labels.length === 1 ? `${stroke}18` : undefined,
      width: 1.75,
      dash: at >= COLOURS ? [5, 3] : undefined,
      value,
      points: { show: false, size: 4, fill: stroke, filter: isolatedPoints },
    };
  };
  return {
    width: element.clientWidth,
    height: HEIGHT,
    // A time label is centred on its tick, which may lie at the right edge.
    padding: [10, 30, 0, 0],
    cursor: { y: false, drag: { x: false, y: false } },
    scales: {
      x: { range: (plot) => timeRange(plot.data[0]) },
      y: { range: (_, __, max) => [0, max > 0 ? max * 1.15 : 1] },
    },
    axes: [
      { ...axis, size: 26, space: 90, grid: { show: false }, values: (_, ticks) => ticks.map(clock) },
      {
        ...axis,
        size: 64,
        space: 32,
        values: (_, ticks) => ticks.map(format),
        ...(binary && { incrs: Array.from({ length: 50 }, (_, power) => 2 ** power) }),
      },
    ],
    series: [
      { label: "Time", value: (_, seconds, __, index) => (index === null ? "now" : clock(seconds)) },
      ...labels.map(line),
    ],
  };
}

/** Nodes take their samples at different moments, so one may still lack the last step. */
function newest(values: ArrayLike<number | null | undefined>): number | null {
  return values[values.length - 1] ?? values[values.length - 2] ?? null;
}

function timeRange(seconds: ArrayLike<number>): [number, number] {
  const last = seconds[seconds.length - 1] ?? Date.now() / 1000;
  return [Math.min(seconds[0] ?? last, last - WINDOW_SECONDS_MIN), last];
}

/** A value between two gaps has no line, so it is drawn as a dot. */
function isolatedPoints(plot: uPlot, series: number): number[] {
  const values = Array.from<number | null | undefined>(plot.data[series] ?? []);
  return values.flatMap((value, at) => (value != null && values[at - 1] == null && values[at + 1] == null ? at : []));
}

export function Chart({ seconds, series, format, binary = false }: Props) {
  const element = useRef<HTMLDivElement>(null);
  const plot = useRef<uPlot>(null);
  const labels = JSON.stringify(series.map(({ label }) => label));
  const themeName = useStore(theme);

  useLayoutEffect(() => {
    const parent = element.current;
    if (!parent) return;
    const created = new uPlot(plotOptions(parent, JSON.parse(labels) as string[], format, binary), undefined, parent);
    const observer = new ResizeObserver(() => created.setSize({ width: parent.clientWidth, height: HEIGHT }));
    observer.observe(parent);
    plot.current = created;
    return () => {
      observer.disconnect();
      created.destroy();
    };
  }, [labels, format, binary, themeName]);

  useLayoutEffect(() => plot.current?.setData([seconds, ...series.map(({ values }) => values)]));
  return <div ref={element} class="chart" />;
}
