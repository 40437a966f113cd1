CREATE TABLE "checkpoints" (
	name       TEXT NOT NULL PRIMARY KEY,
	checkpoint TEXT,
	owner      TEXT NOT NULL DEFAULT '',
	token      BIGINT NOT NULL DEFAULT 0,
	expires    BIGINT NOT NULL DEFAULT 0
);
INSERT INTO "checkpoints" (name, checkpoint, owner, token, expires) VALUES ('$id:orders/partition-0', 'after C:4412/P:4412 with epoch 3,at C:4412/P:4412,5d11ae45-e1ea-4b2b-9008-4b38a9323077,ms=1799433687582,where=cNhki', '', 0, 0);
INSERT INTO "checkpoints" (name, checkpoint, owner, token, expires) VALUES ('$id:orders/partition-1', 'after C:3996/P:3996 with epoch 3,at C:3996/P:3996,b5fdf308-3bb1-42ca-92b8-cd2224e704ba,ms=1799433687528,where=cNhki', '', 0, 0);
INSERT INTO "checkpoints" (name, checkpoint, owner, token, expires) VALUES ('$id:orders/partition-2', 'after C:4516/P:4516 with epoch 3,at C:4516/P:4516,ee9ab4fa-c8ce-4293-ad06-cd61289eb20d,ms=1799433687588,where=cNhki', '', 0, 0);
INSERT INTO "checkpoints" (name, checkpoint, owner, token, expires) VALUES ('$id:orders/partition-3', 'after C:4100/P:4100 with epoch 3,at C:4100/P:4100,7b00793d-12b1-484b-af13-076b6dd0caa7,ms=1799433687535,where=cNhki', '', 0, 0);
INSERT INTO "checkpoints" (name, checkpoint, owner, token, expires) VALUES ('orders', 'start with partitions 4 epochs 2-3 (in use: do not clear), default key', '', 117927686134590893, 0);
INSERT INTO "checkpoints" (name, checkpoint, owner, token, expires) VALUES ('orders/instance-0', 'at 8 with {"id":"d43c13bca49754e5","ttlMilliseconds":1000,"partitions":[0,1],"handled":13,"view":"71e6242127ddb21a"}', '', 0, 0);
INSERT INTO "checkpoints" (name, checkpoint, owner, token, expires) VALUES ('orders/instance-1', 'at 2 with {"id":"76a187c0f7242081","ttlMilliseconds":1000,"partitions":[2,3],"handled":10}', '', 0, 0);
INSERT INTO "checkpoints" (name, checkpoint, owner, token, expires) VALUES ('orders/partition-0', 'after C:4412/P:4412 with epoch 3', 'old-0 (lease of 1s)', 117927686132695562, 1799433688591);
INSERT INTO "checkpoints" (name, checkpoint, owner, token, expires) VALUES ('orders/partition-1', 'after C:3996/P:3996 with epoch 3', 'old-0 (lease of 1s)', 117927686132706970, 1799433688550);
INSERT INTO "checkpoints" (name, checkpoint, owner, token, expires) VALUES ('orders/partition-2', 'after C:4516/P:4516 with epoch 3', 'old-1 (lease of 1s)', 117927686136972848, 1799433688594);
INSERT INTO "checkpoints" (name, checkpoint, owner, token, expires) VALUES ('orders/partition-3', 'after C:4100/P:4100 with epoch 3', 'old-1 (lease of 1s)', 117927686136939774, 1799433688550);
