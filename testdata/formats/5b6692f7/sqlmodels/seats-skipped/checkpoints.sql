CREATE TABLE "checkpoints" (
	name       TEXT NOT NULL PRIMARY KEY,
	checkpoint TEXT,
	owner      TEXT NOT NULL DEFAULT '',
	token      BIGINT NOT NULL DEFAULT 0,
	expires    BIGINT NOT NULL DEFAULT 0
);
INSERT INTO "checkpoints" (name, checkpoint, owner, token, expires) VALUES ('$id:orders/partition-0', 'after C:3580/P:3580 with epoch 3,at C:3580/P:3580,fb34d4bb-6f96-4efb-ba0f-5d83f673edd4,ms=1798798140379', '', 0, 0);
INSERT INTO "checkpoints" (name, checkpoint, owner, token, expires) VALUES ('$id:orders/partition-1', 'after C:3164/P:3164 with epoch 3,at C:3164/P:3164,3380030c-71a7-4bb2-a275-a8c691966e08,ms=1798798140374', '', 0, 0);
INSERT INTO "checkpoints" (name, checkpoint, owner, token, expires) VALUES ('$id:orders/partition-2', 'after C:3684/P:3684 with epoch 3,at C:3684/P:3684,a1cf8426-c733-440e-8d61-b82978a09cc6,ms=1798798140382', '', 0, 0);
INSERT INTO "checkpoints" (name, checkpoint, owner, token, expires) VALUES ('$id:orders/partition-3', 'after C:3268/P:3268 with epoch 3,at C:3268/P:3268,2948113f-0f4f-4fa4-b694-87e455bb5571,ms=1798798140375', '', 0, 0);
INSERT INTO "checkpoints" (name, checkpoint, owner, token, expires) VALUES ('orders', 'start with partitions 4 epochs 2-3 (in use: do not clear), default key', '', 117886034928303115, 0);
INSERT INTO "checkpoints" (name, checkpoint, owner, token, expires) VALUES ('orders/instance-0', 'at 5 with {"id":"57783132edef2af9","ttlMilliseconds":1000,"partitions":[0,1,2,3],"handled":24,"view":"b86f92a338c3b321"}', '', 0, 0);
INSERT INTO "checkpoints" (name, checkpoint, owner, token, expires) VALUES ('orders/partition-0', 'after C:3580/P:3580 with epoch 3', 'old-0 (lease of 1s)', 117886034929310971, 1798798141420);
INSERT INTO "checkpoints" (name, checkpoint, owner, token, expires) VALUES ('orders/partition-1', 'after C:3164/P:3164 with epoch 3', 'old-0 (lease of 1s)', 117886034930013618, 1798798141451);
INSERT INTO "checkpoints" (name, checkpoint, owner, token, expires) VALUES ('orders/partition-2', 'after C:3684/P:3684 with epoch 3', 'old-0 (lease of 1s)', 117886034930011287, 1798798141423);
INSERT INTO "checkpoints" (name, checkpoint, owner, token, expires) VALUES ('orders/partition-3', 'after C:3268/P:3268 with epoch 3', 'old-0 (lease of 1s)', 117886034929688734, 1798798141425);
