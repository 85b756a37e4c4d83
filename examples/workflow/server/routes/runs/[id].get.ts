import { defineHandler, HTTPError } from 'nitro'
import { getRouterParam } from 'nitro/h3'
import { getRun } from 'workflow/api'

export default defineHandler(async (event) => {
  const run = getRun(getRouterParam(event, 'id') ?? '')
  if (!(await run.exists)) throw new HTTPError('There is no such run.', { status: 404 })
  const status = await run.status
  return { status, result: status === 'completed' ? await run.returnValue : undefined }
})
