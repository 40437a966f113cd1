CREATE TABLE "checkpoints" (
	name       TEXT NOT NULL PRIMARY KEY,
	checkpoint TEXT,
	owner      TEXT NOT NULL DEFAULT '',
	token      BIGINT NOT NULL DEFAULT 0,
	expires    BIGINT NOT NULL DEFAULT 0
);
INSERT INTO "checkpoints" (name, checkpoint, owner, token, expires) VALUES ('$id:orders/partition-0', 'after C:3580/P:3580 with epoch 3,at C:3580/P:3580,dc95975c-24b0-436d-b504-26ea83ec2fd0,ms=1798797733923', '', 0, 0);
INSERT INTO "checkpoints" (name, checkpoint, owner, token, expires) VALUES ('$id:orders/partition-1', 'after C:3164/P:3164 with epoch 3,at C:3164/P:3164,029deda3-69ad-46be-9cb0-d36792cc019c,ms=1798797733908', '', 0, 0);
INSERT INTO "checkpoints" (name, checkpoint, owner, token, expires) VALUES ('$id:orders/partition-2', 'after C:3684/P:3684 with epoch 3,at C:3684/P:3684,d6b628d2-d9f0-45b1-8e23-f26e3b8436b3,ms=1798797733924', '', 0, 0);
INSERT INTO "checkpoints" (name, checkpoint, owner, token, expires) VALUES ('$id:orders/partition-3', 'after C:1604/P:1604 with epoch 3,at C:1604/P:1604,e1eaf06d-f0e5-4037-b865-c858787a3e71,ms=1798797733841', '', 0, 0);
INSERT INTO "checkpoints" (name, checkpoint, owner, token, expires) VALUES ('orders', 'start with partitions 4 epochs 2-3 (in use: do not clear), default key', '', 117886008290834715, 0);
INSERT INTO "checkpoints" (name, checkpoint, owner, token, expires) VALUES ('orders/instance-0', 'at 9 with {"id":"ce83b6c4e80599f2","ttlMilliseconds":1000,"partitions":[0,1,2,3],"problem":true,"handled":20,"view":"4c9aa2434f7b602e"}', '', 0, 0);
INSERT INTO "checkpoints" (name, checkpoint, owner, token, expires) VALUES ('orders/partition-0', 'after C:3580/P:3580 with epoch 3', 'old-0 (lease of 1s)', 117886008292516587, 1798797734978);
INSERT INTO "checkpoints" (name, checkpoint, owner, token, expires) VALUES ('orders/partition-1', 'after C:3164/P:3164 with epoch 3', 'old-0 (lease of 1s)', 117886008292533498, 1798797734985);
INSERT INTO "checkpoints" (name, checkpoint, owner, token, expires) VALUES ('orders/partition-2', 'after C:3684/P:3684 with epoch 3', 'old-0 (lease of 1s)', 117886008292570037, 1798797734990);
INSERT INTO "checkpoints" (name, checkpoint, owner, token, expires) VALUES ('orders/partition-3', 'after C:1604/P:1604 with epoch 3', 'old-0 (lease of 1s)', 117886008292834938, 1798797736945);
