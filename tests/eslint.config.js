// ESLint's recommended rules for all JavaScript in the repository. Paths are relative to the
// repository root, from which the linter runs:
//
//   target/node/node_modules/.bin/eslint --config tests/eslint.config.js --max-warnings 0 .

const { createRequire } = require("node:module");
const path = require("node:path");

const modules = process.env.PICCOLO_NODE_MODULES ?? `${__dirname}/../target/node/node_modules`;
const installed = createRequire(path.resolve(modules));
const js = installed("@eslint/js");
const html = installed("eslint-plugin-html");
const globals = installed("globals");

module.exports = [
  { ignores: ["**/target/", "docs/player/traces/"] },
  js.configs.recommended,
  // The newest syntax that Node 18 runs.
  { languageOptions: { ecmaVersion: 2022 } },
  {
    // The scripts of a page share one scope; each names what it takes from the others.
    files: ["engine/src/admin/page/*.js", "docs/player/*.js"],
    languageOptions: {
      sourceType: "script",
      parserOptions: { ecmaFeatures: { impliedStrict: true } },
      globals: globals.browser,
    },
  },
  { files: ["**/*.html"], plugins: { html }, languageOptions: { globals: globals.browser } },
  {
    files: ["tests/**/*.js"],
    languageOptions: { sourceType: "commonjs", globals: globals.node },
  },
  { files: ["tests/**/*.mjs"], languageOptions: { globals: globals.nodeBuiltin } },
];
