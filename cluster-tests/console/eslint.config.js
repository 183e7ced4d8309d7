// Paths are relative to the root of the repository, where `npm run lint` runs ESLint.
import js from "@eslint/js";
import globals from "globals";

const HTML_SINKS = [
  "innerHTML",
  "outerHTML",
  "insertAdjacentHTML",
  "setHTMLUnsafe",
  "parseHTMLUnsafe",
  "createContextualFragment",
  "srcdoc",
  "DOMParser",
];
const SINK = `/^(${HTML_SINKS.join("|")})$/`;
const message = "Text from devices must stay text: build elements instead of parsing HTML.";

export default [
  js.configs.recommended,
  {
    rules: {
      eqeqeq: ["error", "always", { null: "ignore" }],
      "no-eval": "error",
      "no-implied-eval": "error",
      "no-new-func": "error",
      "no-script-url": "error",
      "no-var": "error",
      "prefer-const": "error",
    },
  },
  {
    files: ["node/api/src/console/assets/**"],
    languageOptions: { globals: globals.browser },
    rules: {
      "no-alert": "error",
      "no-console": ["error", { allow: ["error"] }],
      "no-restricted-properties": ["error", ...["write", "writeln"].map((property) => ({ object: "document", property, message }))],
      "no-restricted-syntax": ["error", { selector: `Identifier[name=${SINK}]`, message }, { selector: `Literal[value=${SINK}]`, message }],
    },
  },
  {
    // Functions that are passed to `page.evaluate` run in the browser.
    files: ["cluster-tests/console/**", "cluster-tests/book/**"],
    languageOptions: { globals: { ...globals.node, ...globals.browser } },
  },
];
