import type { Reporter, TestCase, TestResult } from "@playwright/test/reporter";

/** Ends the output with `N passed, M failed`, the line that .ci/run counts. */
export default class Summary implements Reporter {
  private passed = 0;
  private failed = 0;

  onTestEnd(_test: TestCase, { status }: TestResult): void {
    if (status === "passed") this.passed++;
    else this.failed++;
  }

  onError(): void {
    this.failed++;
  }

  onExit(): Promise<void> {
    console.log(`${this.passed} passed, ${this.failed} failed`);
    return Promise.resolve();
  }
}
