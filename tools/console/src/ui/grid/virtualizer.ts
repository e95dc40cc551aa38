import { Virtualizer, elementScroll, observeElementOffset, observeElementRect } from "@tanstack/virtual-core";
import type { RefObject } from "preact";
import { useLayoutEffect, useState } from "preact/hooks";

interface Axis {
  count: number;
  estimateSize: (index: number) => number;
  horizontal: boolean;
  /** The size of the header, which covers the start of the axis. */
  paddingStart: number;
  overscan: number;
}

/** Connects TanStack Virtual, which has no adapter for Preact, to a scrolling element. */
export function useVirtualizer(scroller: RefObject<HTMLDivElement | null>, axis: Axis) {
  const [, setRenders] = useState(0);
  const options = {
    ...axis,
    scrollPaddingStart: axis.paddingStart,
    getScrollElement: () => scroller.current,
    observeElementRect,
    observeElementOffset,
    scrollToFn: elementScroll,
    onChange: () => setRenders((renders) => renders + 1),
  };
  const [virtualizer] = useState(() => new Virtualizer<HTMLDivElement, Element>(options));
  virtualizer.setOptions(options);
  useLayoutEffect(() => virtualizer._didMount(), [virtualizer]);
  useLayoutEffect(() => virtualizer._willUpdate());
  return virtualizer;
}
