export * from 'notusbase-modules/queue'
