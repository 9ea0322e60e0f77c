// For the agent and the example. `./test.sh lint` installs these two modules outside the checkout.
const { configs } = require('@eslint/js');
const { node } = require('globals');

module.exports = [configs.recommended, { languageOptions: { globals: node } }, { files: ['agent/*'], languageOptions: { sourceType: 'commonjs' } }];
