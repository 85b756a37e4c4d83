import { start } from 'workflow/api'

import { steps } from '../../workflows/probes.js'

export const POST = async () => Response.json({ value: (await start(steps)).runId })
