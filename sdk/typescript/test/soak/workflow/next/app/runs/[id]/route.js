import { getRun } from 'workflow/api'

export async function GET(_, { params }) {
  const run = getRun((await params).id)
  const status = await run.status
  return Response.json({ status, result: status === 'completed' ? await run.returnValue : undefined })
}
