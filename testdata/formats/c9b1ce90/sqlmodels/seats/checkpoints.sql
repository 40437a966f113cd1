CREATE TABLE "checkpoints" (
	name       TEXT NOT NULL PRIMARY KEY,
	checkpoint TEXT,
	owner      TEXT NOT NULL DEFAULT '',
	token      BIGINT NOT NULL DEFAULT 0,
	expires    BIGINT NOT NULL DEFAULT 0
);
INSERT INTO "checkpoints" (name, checkpoint, owner, token, expires) VALUES ('$id:orders/partition-0', 'after C:4412/P:4412 with epoch 3,at C:4412/P:4412,8dbcfcb4-63b9-441f-8f44-12f826cc0da4,ms=1798729007802', '', 0, 0);
INSERT INTO "checkpoints" (name, checkpoint, owner, token, expires) VALUES ('$id:orders/partition-1', 'after C:3996/P:3996 with epoch 3,at C:3996/P:3996,1bfbe410-1b35-480c-bff6-b89e301f19fa,ms=1798729007638', '', 0, 0);
INSERT INTO "checkpoints" (name, checkpoint, owner, token, expires) VALUES ('$id:orders/partition-2', 'after C:4516/P:4516 with epoch 3,at C:4516/P:4516,24b0d3bc-2a2d-42e3-a54d-26cdc6fb38d8,ms=1798729007858', '', 0, 0);
INSERT INTO "checkpoints" (name, checkpoint, owner, token, expires) VALUES ('$id:orders/partition-3', 'after C:4100/P:4100 with epoch 3,at C:4100/P:4100,aa5ed3f9-f2b4-4b1f-bd24-b9b8732481ce,ms=1798729007666', '', 0, 0);
INSERT INTO "checkpoints" (name, checkpoint, owner, token, expires) VALUES ('orders', 'start with partitions 4 epochs 2-3 (in use: do not clear), default key', '', 117881504189809378, 0);
INSERT INTO "checkpoints" (name, checkpoint, owner, token, expires) VALUES ('orders/instance-0', 'at 7 with {"id":"a00d366746267725","ttlMilliseconds":1000,"partitions":[0,1],"handled":15,"view":"7c013b67e7e27adc"}', '', 0, 0);
INSERT INTO "checkpoints" (name, checkpoint, owner, token, expires) VALUES ('orders/instance-1', 'at 3 with {"id":"24657b305d46bcea","ttlMilliseconds":1000,"partitions":[2,3],"handled":14}', '', 0, 0);
INSERT INTO "checkpoints" (name, checkpoint, owner, token, expires) VALUES ('orders/partition-0', 'after C:4412/P:4412 with epoch 3', 'old-0 (lease of 1s)', 117881504202764964, 1798729008858);
INSERT INTO "checkpoints" (name, checkpoint, owner, token, expires) VALUES ('orders/partition-1', 'after C:3996/P:3996 with epoch 3', 'old-0 (lease of 1s)', 117881504202824082, 1798729008666);
INSERT INTO "checkpoints" (name, checkpoint, owner, token, expires) VALUES ('orders/partition-2', 'after C:4516/P:4516 with epoch 3', 'old-1 (lease of 1s)', 117881504204824459, 1798729008873);
INSERT INTO "checkpoints" (name, checkpoint, owner, token, expires) VALUES ('orders/partition-3', 'after C:4100/P:4100 with epoch 3', 'old-1 (lease of 1s)', 117881504204844276, 1798729008692);
