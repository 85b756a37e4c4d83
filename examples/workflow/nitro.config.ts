import { defineConfig } from 'nitro'

process.env.WORKFLOW_TARGET_WORLD = './world/index.ts'

export default defineConfig({ serverDir: './server', modules: ['workflow/nitro'] })
