-- The ready and deferred indexes of jobs. Applications can send and read jobs while it is built.

create index delivery_listed on delivery (environment, queue, state, priority_descending, coalesce(turn, entered)) where listed;
