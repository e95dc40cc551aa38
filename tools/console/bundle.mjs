// Bundles the console into the folder given as the argument: index.html and assets/.
import { build } from "esbuild";
import { copyFile, readFile, readdir, writeFile } from "node:fs/promises";
import { join } from "node:path";

const output = process.argv[2] ?? "dist";

const { metafile } = await build({
  entryPoints: { app: "src/main.tsx" },
  outdir: join(output, "assets"),
  bundle: true,
  minify: true,
  format: "esm",
  target: ["chrome111", "firefox121", "safari16.4"],
  legalComments: "none",
  banner: { js: "/* Third-party licences: /assets/licenses.txt */" },
  loader: { ".woff2": "file" },
  assetNames: "[name]",
  metafile: true,
  logLevel: "warning",
});
await copyFile("src/index.html", join(output, "index.html"));
await copyFile("src/icon.svg", join(output, "assets/icon.svg"));
await writeFile(join(output, "assets/licenses.txt"), await licenses(Object.keys(metafile.inputs)));

/** The licences of the bundled packages require that their notices are distributed with the code. */
async function licenses(inputs) {
  const folders = inputs.flatMap((input) => /^.*node_modules\/(@[^/]+\/)?[^/]+/.exec(input)?.[0] ?? []);
  const notices = [];
  for (const folder of [...new Set(folders)].sort()) {
    const file = (await readdir(folder)).find((name) => /^licen[cs]e/i.test(name));
    if (!file) throw new Error(`${folder} has no licence file`);
    notices.push(`== ${folder.replace(/^.*node_modules\//, "")}\n\n${await readFile(join(folder, file), "utf8")}`);
  }
  return notices.join("\n\n");
}
