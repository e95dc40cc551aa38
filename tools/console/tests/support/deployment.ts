// Real distdb processes on loopback, in a temporary folder.
import { type ChildProcess, spawn } from "node:child_process";
import { once } from "node:events";
import { mkdtempSync, rmSync } from "node:fs";
import { createServer } from "node:net";
import { tmpdir } from "node:os";
import { join, resolve } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";

const CONSOLE = resolve(import.meta.dirname, "../..");
const BINARY = resolve(process.env.CONSOLE_TEST_BINARY ?? join(CONSOLE, "../../target/debug/distdb"));
/** Ports are taken in blocks of 100, from this one on. The default lies below the ephemeral range. */
const FIRST_PORT = Number(process.env.CONSOLE_TEST_PORT ?? 19_000);
const OFFSETS = { pg: 80, http: 90, proxy: 99 };

function isFree(port: number): Promise<boolean> {
  return new Promise((done) => {
    const server = createServer().on("error", () => done(false));
    server.listen(port, "127.0.0.1", () => server.close(() => done(true)));
  });
}

async function freeBlock(): Promise<number> {
  for (let base = FIRST_PORT; base < FIRST_PORT + 500; base += 100) {
    const ports = [OFFSETS.pg, OFFSETS.http].flatMap((offset) => [0, 1, 2].map((node) => base + offset + node));
    if ((await Promise.all([...ports, base + OFFSETS.proxy].map(isFree))).every(Boolean)) return base;
  }
  throw new Error(`no free ports from ${FIRST_PORT} on; set CONSOLE_TEST_PORT`);
}

export class Deployment {
  private readonly folder = mkdtempSync(join(tmpdir(), "distdb-console-"));
  private readonly processes: ChildProcess[] = [];
  private output = "";

  private constructor(
    private readonly base: number,
    private readonly password?: string,
  ) {}

  /** With a `password` for the administrator, the nodes need a login. */
  static async start(nodes: 1 | 3, password?: string): Promise<Deployment> {
    const deployment = new Deployment(await freeBlock(), password);
    try {
      await deployment.launch(nodes);
    } catch (error) {
      await deployment.stop();
      throw error;
    }
    return deployment;
  }

  /** The HTTP address of a node, counted from 1. */
  nodeUrl(node: number): string {
    return `http://127.0.0.1:${this.base + OFFSETS.http + node - 1}`;
  }

  /** Node 1 with its embedded console, or the development server in front of it. */
  get consoleUrl(): string {
    return process.env.CONSOLE_TEST_SOURCES ? `http://127.0.0.1:${this.base + OFFSETS.proxy}` : this.nodeUrl(1);
  }

  private async launch(nodes: number): Promise<void> {
    const [pg, http] = [this.base + OFFSETS.pg, this.base + OFFSETS.http];
    const command =
      nodes === 1 ? ["start", "--data-dir", this.folder, "--memory", "512MiB"] : ["demo", "--dir", this.folder];
    this.spawn(BINARY, [...command, "--cores", 1, "--port", this.base, "--pg-port", pg, "--http-port", http]);
    if (process.env.CONSOLE_TEST_SOURCES) this.spawn(process.execPath, ["dev.mjs", http, this.base + OFFSETS.proxy]);
    // `demo` prints this after it has loaded its sample table.
    if (nodes > 1) await this.waitFor("the cluster", () => Promise.resolve(this.output.includes("is ready")));
    for (const url of [`${this.nodeUrl(1)}/ready`, `${this.consoleUrl}/health`]) {
      await this.waitFor(url, () =>
        fetch(url).then(
          ({ ok }) => ok,
          () => false,
        ),
      );
    }
  }

  private spawn(program: string, args: (string | number)[]): void {
    const env = { ...process.env, DISTDB_PASSWORD: this.password };
    const child = spawn(program, args.map(String), { cwd: CONSOLE, env, stdio: ["ignore", "pipe", "pipe"] });
    const keep = (chunk: Buffer | Error) => (this.output = (this.output + chunk.toString()).slice(-20_000));
    for (const stream of [child.stdout, child.stderr]) stream.on("data", keep);
    this.processes.push(child.on("error", keep));
  }

  private async waitFor(what: string, isReady: () => Promise<boolean>): Promise<void> {
    for (let attempt = 0; attempt < 900 && !this.processes.some(hasEnded); attempt++) {
      if (await isReady()) return;
      await sleep(100);
    }
    throw new Error(`${what} did not become ready:\n${this.output}`);
  }

  async kill(node: number): Promise<void> {
    const health = (await (await fetch(`${this.nodeUrl(node)}/health`)).json()) as { process_id: number };
    process.kill(health.process_id, "SIGKILL");
  }

  async stop(): Promise<void> {
    const running = this.processes.filter((child) => !hasEnded(child));
    for (const child of running) child.kill("SIGTERM");
    await Promise.all(running.map((child) => once(child, "exit")));
    rmSync(this.folder, { recursive: true, force: true });
  }

  /** Calls a node directly, to arrange and check what the console shows. */
  async call<T>(method: string, path: string, body?: object, node = 1): Promise<T> {
    const basic = Buffer.from(`distdb:${this.password}`).toString("base64");
    const headers = this.password === undefined ? undefined : { Authorization: `Basic ${basic}` };
    const response = await fetch(this.nodeUrl(node) + path, { method, headers, body: body && JSON.stringify(body) });
    if (!response.ok) throw new Error(`${method} ${path}: ${await response.text()}`);
    return (await response.json()) as T;
  }

  async sql(sql: string, params: unknown[] = []): Promise<unknown[][]> {
    return (await this.call<{ rows: unknown[][] }>("POST", "/sql", { sql, params })).rows;
  }
}

function hasEnded(child: ChildProcess): boolean {
  return child.exitCode !== null || child.signalCode !== null;
}
