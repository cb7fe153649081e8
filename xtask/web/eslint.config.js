// The lints of the dashboard's modules and of the TypeScript client. check.sh runs them.

import js from "@eslint/js";
import ts from "typescript-eslint";

export default [
  js.configs.recommended,
  {
    rules: {
      // tsc knows the browser's names.
      "no-undef": "off",
      "prefer-const": "error",
      eqeqeq: ["error", "always", { null: "ignore" }],
      // Names of tenants must stay text.
      "no-restricted-properties": ["error", ...["innerHTML", "outerHTML", "insertAdjacentHTML"].map((property) => ({ property }))],
    },
  },
  ...ts.config({
    files: ["client/**/*.ts"],
    extends: [ts.configs.strictTypeChecked],
    languageOptions: { parserOptions: { projectService: true } },
  }),
];
