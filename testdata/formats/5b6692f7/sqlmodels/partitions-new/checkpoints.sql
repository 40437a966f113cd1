CREATE TABLE "checkpoints" (
	name       TEXT NOT NULL PRIMARY KEY,
	checkpoint TEXT,
	owner      TEXT NOT NULL DEFAULT '',
	token      BIGINT NOT NULL DEFAULT 0,
	expires    BIGINT NOT NULL DEFAULT 0
);
INSERT INTO "checkpoints" (name, checkpoint, owner, token, expires) VALUES ('$id:orders', 'after C:2852/P:2852 with partitions 4 epochs 2-3 (in use: do not clear), default key,at C:2852/P:2852,4309bbb4-893f-41d8-b189-9ccbd0f2cdee,ms=1798797728204', '', 0, 0);
INSERT INTO "checkpoints" (name, checkpoint, owner, token, expires) VALUES ('$id:orders/partition-0', 'after C:2852/P:2852 with epoch 2,at C:2852/P:2852,4309bbb4-893f-41d8-b189-9ccbd0f2cdee,ms=1798797728204', '', 0, 0);
INSERT INTO "checkpoints" (name, checkpoint, owner, token, expires) VALUES ('$id:orders/partition-1', 'after C:2852/P:2852 with epoch 2,at C:2852/P:2852,4309bbb4-893f-41d8-b189-9ccbd0f2cdee,ms=1798797728204', '', 0, 0);
INSERT INTO "checkpoints" (name, checkpoint, owner, token, expires) VALUES ('$id:orders/partition-2', 'after C:2852/P:2852 with epoch 2,at C:2852/P:2852,4309bbb4-893f-41d8-b189-9ccbd0f2cdee,ms=1798797728204', '', 0, 0);
INSERT INTO "checkpoints" (name, checkpoint, owner, token, expires) VALUES ('$id:orders/partition-3', 'after C:2852/P:2852 with epoch 2,at C:2852/P:2852,4309bbb4-893f-41d8-b189-9ccbd0f2cdee,ms=1798797728204', '', 0, 0);
INSERT INTO "checkpoints" (name, checkpoint, owner, token, expires) VALUES ('orders', 'after C:2852/P:2852 with partitions 4 epochs 2-3 (in use: do not clear), default key', '', 117886007916692106, 0);
INSERT INTO "checkpoints" (name, checkpoint, owner, token, expires) VALUES ('orders/held', 'at 0 held 0 with epoch 4', '', 0, 0);
INSERT INTO "checkpoints" (name, checkpoint, owner, token, expires) VALUES ('orders/partition-0', 'after C:2852/P:2852 with epoch 2', '', 0, 0);
INSERT INTO "checkpoints" (name, checkpoint, owner, token, expires) VALUES ('orders/partition-1', 'after C:2852/P:2852 with epoch 2', '', 0, 0);
INSERT INTO "checkpoints" (name, checkpoint, owner, token, expires) VALUES ('orders/partition-2', 'after C:2852/P:2852 with epoch 2', '', 0, 0);
INSERT INTO "checkpoints" (name, checkpoint, owner, token, expires) VALUES ('orders/partition-3', 'after C:2852/P:2852 with epoch 2', '', 0, 0);
