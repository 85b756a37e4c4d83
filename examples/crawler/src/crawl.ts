/** Shorter than the handler's limit, so that one slow site does not time out the whole batch. */
const TIMEOUT_MS = 25_000
const HEAD_CHARACTERS_MAX = 65_536

export function isWebUrl(text: string): boolean {
  return URL.canParse(text) && /^https?:$/.test(new URL(text).protocol)
}

/** Fetches one page and returns its title, or where it redirects to. Follows neither links nor redirects. */
export async function crawl(url: string, userAgent: string): Promise<{ title?: string; location?: string }> {
  const response = await fetch(url, {
    headers: { 'user-agent': userAgent },
    redirect: 'manual',
    signal: AbortSignal.timeout(TIMEOUT_MS)
  })
  let html = ''
  for await (const text of response.body?.pipeThrough(new TextDecoderStream()) ?? []) {
    html += text
    if (html.length >= HEAD_CHARACTERS_MAX) break
  }
  if (response.status >= 400) throw new Error(`status ${response.status}`)
  return {
    title: /<title>([^<]*)/i.exec(html)?.[1]?.trim(),
    location: response.headers.get('location') ?? undefined
  }
}
