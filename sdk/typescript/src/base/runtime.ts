/** The runtime that the SDK runs on. */

const { navigator, WebSocketPair } = globalThis as { navigator?: { userAgent?: string }; WebSocketPair?: unknown }

/**
 * On workerd, a socket or timer belongs to the request that created it, and ends silently with that request. A call
 * that waits for another call's I/O can therefore wait for ever.
 */
export const IS_WORKERD = navigator?.userAgent === 'Cloudflare-Workers' && WebSocketPair !== undefined
