-- Checksums of stored payloads. Existing rows have none, so no table is rewritten.

alter table message add column checksum integer;
alter table chunk add column checksum integer;
