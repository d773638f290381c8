import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { createRequire } from "node:module";
import { test } from "node:test";
import { PortcullisError } from "Portcullis-SDK";

test("every entry point loads where `require` cannot load an ES module", () => {
  const program = 'for (const entry of ["", "/express", "/testing", "/v1/grants"]) require(`Portcullis-SDK${entry}`)';
  execFileSync(process.execPath, ["--no-experimental-require-module", "--eval", program], { stdio: "pipe" });
});

test("`require` and `import` give the same classes", () => {
  assert.equal(createRequire(import.meta.url)("Portcullis-SDK").PortcullisError, PortcullisError);
});
