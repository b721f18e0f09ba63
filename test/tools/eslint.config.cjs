module.exports = [
  require("@eslint/js").configs.recommended,
  { rules: { "no-undef": "off", eqeqeq: "error", "prefer-const": "error" } }, // tsc finds undefined names
  { files: ["test/**"], languageOptions: { sourceType: "script" } },
];
