import type { Reporter, TestCase, TestError, TestResult } from "@playwright/test/reporter";
import { stripVTControlCharacters } from "node:util";

function describe({ location, message = "" }: TestError): string {
  const text = stripVTControlCharacters(message).replace(/\s+/g, " ").slice(0, 600);
  return location ? `line ${location.line}: ${text}` : text;
}

/** Ends the output with the lines that .ci/run repeats and counts: one for each failure, and `N passed, M failed`. */
export default class Summary implements Reporter {
  private passed = 0;
  private readonly failures: string[] = [];

  onTestEnd(test: TestCase, { status, error }: TestResult): void {
    if (status === "passed") this.passed++;
    else this.failures.push(`${test.title}: ${error ? describe(error) : status}`);
  }

  onError(error: TestError): void {
    this.failures.push(describe(error));
  }

  onExit(): Promise<void> {
    for (const failure of this.failures) console.log(`FAIL ${failure}`);
    console.log(`${this.passed} passed, ${this.failures.length} failed`);
    return Promise.resolve();
  }
}
