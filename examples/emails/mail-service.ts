// A fake mail service, which sends nothing. It responds as an HTTP API would.

interface Mail {
  to: string
  subject: string
  idempotencyKey: string
}

const requests = new Map<string, number>()

/** Rejects malformed addresses, and is unavailable for the first two requests of each mail to busy.example. */
export async function deliver({ to, idempotencyKey }: Mail): Promise<Response> {
  const count = (requests.get(idempotencyKey) ?? 0) + 1
  requests.set(idempotencyKey, count)
  if (!/^[^@\s]+@[^@\s]+$/.test(to)) return new Response(null, { status: 422 })
  if (to.endsWith('@busy.example') && count <= 2) return new Response(null, { status: 503 })
  return Response.json({ messageId: crypto.randomUUID() })
}
