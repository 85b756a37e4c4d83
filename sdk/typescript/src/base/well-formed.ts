/** Replaces lone surrogates, which the server refuses. Cutting a string through an emoji leaves one. */

/** `JSON.stringify` escapes a surrogate only if it is alone. An escaped backslash is matched so that it is skipped. */
const ESCAPE = /\\(?:\\|ud[89a-f][0-9a-f]{2})/g

/** Takes the result of `JSON.stringify`, and returns it with U+FFFD in place of each lone surrogate. */
export function wellFormedJson(json: string): string {
  return json.replace(ESCAPE, (escape) => (escape === '\\\\' ? escape : '\ufffd'))
}
