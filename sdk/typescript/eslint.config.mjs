import js from '@eslint/js'
import globals from 'globals'
import typescript from 'typescript-eslint'

export default typescript.config(
  { ignores: ['dist', 'wire-generator/dist'] },
  js.configs.recommended,
  { languageOptions: { globals: globals.nodeBuiltin } },
  // Linted from the repository's root. Its types need a large install, so scripts/soak/workflow checks them.
  { files: ['examples/workflow/**/*.ts'], extends: [typescript.configs.recommended] },
  {
    files: ['src/**/*.ts'],
    extends: [typescript.configs.recommendedTypeChecked],
    languageOptions: { parserOptions: { projectService: true, tsconfigRootDir: import.meta.dirname } },
    rules: {
      'max-lines-per-function': ['error', { max: 70, skipBlankLines: true, skipComments: true }],
      'no-multi-assign': 'error'
    }
  }
)
