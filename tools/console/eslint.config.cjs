// `./test.sh lint` installs these two modules outside the checkout.
const { configs } = require("@eslint/js");
const { browser } = require("globals");

module.exports = [
  { ignores: ["assets/vendor"] },
  configs.recommended,
  { files: ["assets/*.js"], languageOptions: { globals: { ...browser, uPlot: "readonly" } } },
];
