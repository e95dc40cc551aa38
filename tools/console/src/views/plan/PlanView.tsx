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
            : `Executed in ${millis(executionMs)}. Rows are summed over all loops. Times include the inputs and the network; below a Gather they are the slowest fragment's.`}
        </p>
      </div>
      {operator && <OperatorDetails operator={operator} />}
    </div>
  );
}
