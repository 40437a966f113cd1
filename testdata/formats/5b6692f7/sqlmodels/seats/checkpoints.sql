CREATE TABLE "checkpoints" (
	name       TEXT NOT NULL PRIMARY KEY,
	checkpoint TEXT,
	owner      TEXT NOT NULL DEFAULT '',
	token      BIGINT NOT NULL DEFAULT 0,
	expires    BIGINT NOT NULL DEFAULT 0
);
INSERT INTO "checkpoints" (name, checkpoint, owner, token, expires) VALUES ('$id:orders/partition-0', 'after C:4412/P:4412 with epoch 3,at C:4412/P:4412,4c4fa90d-bc6e-4ff9-a1e8-ee0c45dce59d,ms=1798797729205', '', 0, 0);
INSERT INTO "checkpoints" (name, checkpoint, owner, token, expires) VALUES ('$id:orders/partition-1', 'after C:3996/P:3996 with epoch 3,at C:3996/P:3996,2739ada7-9138-412e-ba7d-e43c314d8ab9,ms=1798797729166', '', 0, 0);
INSERT INTO "checkpoints" (name, checkpoint, owner, token, expires) VALUES ('$id:orders/partition-2', 'after C:4516/P:4516 with epoch 3,at C:4516/P:4516,2ba262a0-b9f0-43fc-9c2e-361befad0105,ms=1798797729218', '', 0, 0);
INSERT INTO "checkpoints" (name, checkpoint, owner, token, expires) VALUES ('$id:orders/partition-3', 'after C:4100/P:4100 with epoch 3,at C:4100/P:4100,fc9577d7-bf3c-48ed-a199-49d3cc7700cd,ms=1798797729176', '', 0, 0);
INSERT INTO "checkpoints" (name, checkpoint, owner, token, expires) VALUES ('orders', 'start with partitions 4 epochs 2-3 (in use: do not clear), default key', '', 117886007936973883, 0);
INSERT INTO "checkpoints" (name, checkpoint, owner, token, expires) VALUES ('orders/instance-0', 'at 9 with {"id":"a5aedeb21ce4e6d1","ttlMilliseconds":1000,"partitions":[0,1],"handled":15,"view":"57f653fcc4f2d6a8"}', '', 0, 0);
INSERT INTO "checkpoints" (name, checkpoint, owner, token, expires) VALUES ('orders/instance-1', 'at 3 with {"id":"5eb556c4a7332fcf","ttlMilliseconds":1000,"partitions":[2,3],"handled":12}', '', 0, 0);
INSERT INTO "checkpoints" (name, checkpoint, owner, token, expires) VALUES ('orders/partition-0', 'after C:4412/P:4412 with epoch 3', 'old-0 (lease of 1s)', 117886007938884920, 1798797730228);
INSERT INTO "checkpoints" (name, checkpoint, owner, token, expires) VALUES ('orders/partition-1', 'after C:3996/P:3996 with epoch 3', 'old-0 (lease of 1s)', 117886007939818362, 1798797730178);
INSERT INTO "checkpoints" (name, checkpoint, owner, token, expires) VALUES ('orders/partition-2', 'after C:4516/P:4516 with epoch 3', 'old-1 (lease of 1s)', 117886007942010616, 1798797730237);
INSERT INTO "checkpoints" (name, checkpoint, owner, token, expires) VALUES ('orders/partition-3', 'after C:4100/P:4100 with epoch 3', 'old-1 (lease of 1s)', 117886007942115947, 1798797730186);
