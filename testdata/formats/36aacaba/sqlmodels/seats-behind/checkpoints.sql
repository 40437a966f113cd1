CREATE TABLE "checkpoints" (
	name       TEXT NOT NULL PRIMARY KEY,
	checkpoint TEXT,
	owner      TEXT NOT NULL DEFAULT '',
	token      BIGINT NOT NULL DEFAULT 0,
	expires    BIGINT NOT NULL DEFAULT 0
);
INSERT INTO "checkpoints" (name, checkpoint, owner, token, expires) VALUES ('$id:orders/partition-0', 'after C:3580/P:3580 with epoch 3,at C:3580/P:3580,c3c2c57d-47dc-4659-adb6-0159ae656f18,ms=1799433828534,where=cNhki', '', 0, 0);
INSERT INTO "checkpoints" (name, checkpoint, owner, token, expires) VALUES ('$id:orders/partition-1', 'after C:3164/P:3164 with epoch 3,at C:3164/P:3164,c861e875-4179-483d-8457-447bc4778ee4,ms=1799433828530,where=cNhki', '', 0, 0);
INSERT INTO "checkpoints" (name, checkpoint, owner, token, expires) VALUES ('$id:orders/partition-2', 'after C:3684/P:3684 with epoch 3,at C:3684/P:3684,50ec9301-2671-4583-a2bc-743346bf33b0,ms=1799433828534,where=cNhki', '', 0, 0);
INSERT INTO "checkpoints" (name, checkpoint, owner, token, expires) VALUES ('$id:orders/partition-3', 'after C:1604/P:1604 with epoch 3,at C:1604/P:1604,c3881c96-30c7-4c68-8e50-080a9ff6a2a2,ms=1799433828518,where=cNhki', '', 0, 0);
INSERT INTO "checkpoints" (name, checkpoint, owner, token, expires) VALUES ('orders', 'start with partitions 4 epochs 2-3 (in use: do not clear), default key', '', 117927695780981523, 0);
INSERT INTO "checkpoints" (name, checkpoint, owner, token, expires) VALUES ('orders/instance-0', 'at 4 with {"id":"2d16b62c713ac97a","ttlMilliseconds":1000,"partitions":[0,1,2,3],"handled":20,"strain":1,"view":"998b6244292bce1e"}', '', 0, 0);
INSERT INTO "checkpoints" (name, checkpoint, owner, token, expires) VALUES ('orders/partition-0', 'after C:3580/P:3580 with epoch 3', 'old-0 (lease of 1s)', 117927695781557182, 1799433835609);
INSERT INTO "checkpoints" (name, checkpoint, owner, token, expires) VALUES ('orders/partition-1', 'after C:3164/P:3164 with epoch 3', 'old-0 (lease of 1s)', 117927695784656553, 1799433835607);
INSERT INTO "checkpoints" (name, checkpoint, owner, token, expires) VALUES ('orders/partition-2', 'after C:3684/P:3684 with epoch 3', 'old-0 (lease of 1s)', 117927695782771365, 1799433835604);
INSERT INTO "checkpoints" (name, checkpoint, owner, token, expires) VALUES ('orders/partition-3', 'after C:1604/P:1604 with epoch 3', 'old-0 (lease of 1s)', 117927695782771159, 1799433836018);
