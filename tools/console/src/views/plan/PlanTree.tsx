import { useState } from "preact/hooks";
import { preview } from "../../lib/cells";
import { NONE, count, millis } from "../../lib/format";
import { greatest } from "../../lib/numbers";
import { Badge } from "../../ui/Badge";
import { Icon } from "../../ui/Icon";
import { Meter } from "../../ui/Meter";
import { type Operator, type Plan, byNode, misestimate } from "./plan";

const INDENT_LEVELS_MAX = 24;

interface Props {
  plan: Plan;
  selected: number;
  onSelect: (id: number) => void;
}

function visibleOperators(operators: Operator[], collapsed: Set<number>): Operator[] {
  let hiddenBelow = Infinity;
  return operators.filter(({ id, depth }) => {
    if (depth > hiddenBelow) return false;
    hiddenBelow = collapsed.has(id) ? depth : Infinity;
    return true;
  });
}

/** The operator that each key selects. */
function keyTargets(visible: Operator[], selected: number, isOpen: boolean): Partial<Record<string, number>> {
  const at = visible.findIndex(({ id }) => id === selected);
  return {
    ArrowUp: visible[at - 1]?.id,
    ArrowDown: visible[at + 1]?.id,
    ArrowLeft: visible[at]?.parent,
    ArrowRight: isOpen ? selected + 1 : undefined,
    Home: 0,
    End: visible.at(-1)?.id,
  };
}

export function PlanTree({ plan: { operators, executionMs }, selected, onSelect }: Props) {
  const [collapsed, setCollapsed] = useState(new Set<number>());
  const visible = visibleOperators(operators, collapsed);
  const isMeasured = executionMs !== undefined;
  const most = greatest(operators, (operator) => (isMeasured ? operator.timeMs : operator.cost) ?? 0);
  const toggle = (id: number) =>
    setCollapsed(new Set(collapsed.has(id) ? [...collapsed].filter((other) => other !== id) : [...collapsed, id]));

  const onKeyDown = (event: KeyboardEvent) => {
    const isOpen = Boolean(operators[selected]?.hasInputs) && !collapsed.has(selected);
    const targets = keyTargets(visible, selected, isOpen);
    if (!(event.key in targets) || event.altKey) return;
    event.preventDefault();
    const target = targets[event.key];
    if ((event.key === "ArrowLeft" && isOpen) || (event.key === "ArrowRight" && collapsed.has(selected)))
      toggle(selected);
    else if (target !== undefined) {
      onSelect(target);
      document.getElementById(`operator-${target}`)?.scrollIntoView({ block: "nearest" });
    }
  };

  return (
    <table
      class="table plan-tree"
      role="treegrid"
      aria-label="Plan"
      tabIndex={0}
      aria-activedescendant={`operator-${selected}`}
      onKeyDown={onKeyDown}
    >
      <thead>
        <tr>
          <th>Operator</th>
          <th class="number">Estimated rows</th>
          {isMeasured && <th class="number">Actual rows</th>}
          <th class="number">{isMeasured ? "Time" : "Cost"}</th>
        </tr>
      </thead>
      <tbody>
        {visible.map((operator) => {
          const { id, depth, hasInputs } = operator;
          return (
            <tr
              key={id}
              id={`operator-${id}`}
              aria-level={depth + 1}
              aria-selected={id === selected}
              aria-expanded={hasInputs ? !collapsed.has(id) : undefined}
              onClick={() => onSelect(id)}
            >
              <td>
                <Title operator={operator} isCollapsed={collapsed.has(id)} onToggle={() => toggle(id)} />
              </td>
              <Figures operator={operator} isMeasured={isMeasured} most={most} />
            </tr>
          );
        })}
      </tbody>
    </table>
  );
}

function Title({
  operator,
  isCollapsed,
  onToggle,
}: {
  operator: Operator;
  isCollapsed: boolean;
  onToggle: () => void;
}) {
  const { title, depth, hasInputs, subplan, details, fragments } = operator;
  const [detail] = details.filter(([name]) => name !== "Fragments");
  const nodes = title.startsWith("Gather") ? byNode(fragments).length : 0;
  return (
    <div class="operator">
      <span class="operator-indent" style={{ width: `${Math.min(depth, INDENT_LEVELS_MAX) * 18}px` }} />
      <span class="operator-toggle" onClick={hasInputs ? onToggle : undefined}>
        {hasInputs ? <Icon name={isCollapsed ? "right" : "down"} /> : <i class="dot neutral" />}
      </span>
      <span class="operator-text">
        <span>
          {subplan && <Badge>{subplan}</Badge>} <strong>{title}</strong>{" "}
          {nodes > 1 && <Badge tone="accent">{nodes} nodes</Badge>}
        </span>
        {detail && <code>{preview(`${detail[0]}: ${detail[1]}`)}</code>}
      </span>
    </div>
  );
}

function Figures({ operator, isMeasured, most }: { operator: Operator; isMeasured: boolean; most: number }) {
  const weight = isMeasured ? operator.timeMs : operator.cost;
  const warning = misestimate(operator);
  return (
    <>
      <td class="number">{count(operator.estimatedRows)}</td>
      {isMeasured && (
        <td class="number">
          {warning && <Badge tone="warn">{warning}</Badge>} {count(operator.rows)}
        </td>
      )}
      <td class="number">
        {weight === undefined ? (
          NONE
        ) : (
          <Meter value={weight} max={most} text={isMeasured ? millis(weight) : count(weight)} />
        )}
      </td>
    </>
  );
}
