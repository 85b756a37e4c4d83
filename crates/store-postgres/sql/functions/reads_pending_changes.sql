-- Returns whether this transaction looks for pending changes of jobs. Under `serializable` those reads would make unrelated
-- transactions conflict, so there it looks only once it has written to a view, which has read them anyway.
create or replace function reads_pending_changes() returns boolean
language sql stable
return current_setting('transaction_isolation') <> 'serializable' or current_setting('millpond.writes_views', true) is not distinct from 'on';
