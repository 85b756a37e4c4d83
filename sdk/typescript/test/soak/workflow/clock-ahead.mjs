// Preloaded into a replica. Sets the clock by which Workflow ends a sleep one hour ahead.

const { now } = Date
Date.now = () => now() + 3_600_000
