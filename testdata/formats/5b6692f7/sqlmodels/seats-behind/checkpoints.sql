CREATE TABLE "checkpoints" (
	name       TEXT NOT NULL PRIMARY KEY,
	checkpoint TEXT,
	owner      TEXT NOT NULL DEFAULT '',
	token      BIGINT NOT NULL DEFAULT 0,
	expires    BIGINT NOT NULL DEFAULT 0
);
INSERT INTO "checkpoints" (name, checkpoint, owner, token, expires) VALUES ('$id:orders/partition-0', 'after C:3580/P:3580 with epoch 3,at C:3580/P:3580,31abcfa9-f838-4e05-a067-d20e24b2271e,ms=1798798133856', '', 0, 0);
INSERT INTO "checkpoints" (name, checkpoint, owner, token, expires) VALUES ('$id:orders/partition-1', 'after C:3164/P:3164 with epoch 3,at C:3164/P:3164,4cd68a29-cce9-4e4c-8ec4-d7114b451467,ms=1798798133845', '', 0, 0);
INSERT INTO "checkpoints" (name, checkpoint, owner, token, expires) VALUES ('$id:orders/partition-2', 'after C:3684/P:3684 with epoch 3,at C:3684/P:3684,9247fd71-ae55-459a-9b40-be87d23e44fd,ms=1798798133860', '', 0, 0);
INSERT INTO "checkpoints" (name, checkpoint, owner, token, expires) VALUES ('$id:orders/partition-3', 'after C:1604/P:1604 with epoch 3,at C:1604/P:1604,be16b842-d468-48b9-8e57-523475ccb136,ms=1798798133788', '', 0, 0);
INSERT INTO "checkpoints" (name, checkpoint, owner, token, expires) VALUES ('orders', 'start with partitions 4 epochs 2-3 (in use: do not clear), default key', '', 117886034895237014, 0);
INSERT INTO "checkpoints" (name, checkpoint, owner, token, expires) VALUES ('orders/instance-0', 'at 4 with {"id":"7ff110327a4edd64","ttlMilliseconds":1000,"partitions":[0,1,2,3],"handled":20,"strain":1,"view":"06ce146fef1ca7ea"}', '', 0, 0);
INSERT INTO "checkpoints" (name, checkpoint, owner, token, expires) VALUES ('orders/partition-0', 'after C:3580/P:3580 with epoch 3', 'old-0 (lease of 1s)', 117886034897004564, 1798798140914);
INSERT INTO "checkpoints" (name, checkpoint, owner, token, expires) VALUES ('orders/partition-1', 'after C:3164/P:3164 with epoch 3', 'old-0 (lease of 1s)', 117886034896868565, 1798798140917);
INSERT INTO "checkpoints" (name, checkpoint, owner, token, expires) VALUES ('orders/partition-2', 'after C:3684/P:3684 with epoch 3', 'old-0 (lease of 1s)', 117886034896959879, 1798798140913);
INSERT INTO "checkpoints" (name, checkpoint, owner, token, expires) VALUES ('orders/partition-3', 'after C:1604/P:1604 with epoch 3', 'old-0 (lease of 1s)', 117886034896935212, 1798798141312);
