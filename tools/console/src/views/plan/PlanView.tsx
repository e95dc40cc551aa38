import { useState } from "preact/hooks";
import { millis, plural } from "../../lib/format";
import { OperatorDetails } from "./OperatorDetails";
import { PlanTree } from "./PlanTree";
import type { Plan } from "./plan";

export function PlanView({ plan }: { plan: Plan }) {
  const { operators, executionMs } = plan;
  const [selected, setSelected] = useState(() => operators.find(({ fragments }) => fragments.length > 0)?.id ?? 0);
  const operator = operators[selected];
  return (
    <div class="plan">
      <div class="plan-main">
        <PlanTree plan={plan} selected={selected} onSelect={setSelected} />
        <p class="plan-summary muted">
          {plural(operators.length, "operator")}.{" "}
          {executionMs === undefined
            ? "These are estimates; the statement was not run."
            : `Executed in ${millis(executionMs)}. An operator's time includes that of its inputs on the same core.`}
        </p>
      </div>
      {operator && <OperatorDetails operator={operator} />}
    </div>
  );
}
