import { defineHandler, HTTPError } from 'nitro'
import { start } from 'workflow/api'

import { signup } from '../../workflows/signup.ts'

export default defineHandler(async ({ url }) => {
  const email = url.searchParams.get('email')
  if (!email) throw new HTTPError('The parameter email is missing.', { status: 400 })
  const { runId } = await start(signup, [email])
  return runId
})
