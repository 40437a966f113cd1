CREATE TABLE "checkpoints" (
	name       TEXT NOT NULL PRIMARY KEY,
	checkpoint TEXT,
	owner      TEXT NOT NULL DEFAULT '',
	token      BIGINT NOT NULL DEFAULT 0,
	expires    BIGINT NOT NULL DEFAULT 0
);
INSERT INTO "checkpoints" (name, checkpoint, owner, token, expires) VALUES ('$id:orders', 'after C:2852/P:2852,at C:2852/P:2852,6433797c-b65b-4440-a607-029dd5278642,ms=1798797728326', '', 0, 0);
INSERT INTO "checkpoints" (name, checkpoint, owner, token, expires) VALUES ('$id:orders/partition-0', 'after C:2852/P:2852 with epoch 2,at C:2852/P:2852,6433797c-b65b-4440-a607-029dd5278642,ms=1798797728326', '', 0, 0);
INSERT INTO "checkpoints" (name, checkpoint, owner, token, expires) VALUES ('$id:orders/partition-1', 'after C:2852/P:2852 with epoch 2,at C:2852/P:2852,6433797c-b65b-4440-a607-029dd5278642,ms=1798797728326', '', 0, 0);
INSERT INTO "checkpoints" (name, checkpoint, owner, token, expires) VALUES ('orders', 'after C:2852/P:2852', '', 117886007923646601, 0);
INSERT INTO "checkpoints" (name, checkpoint, owner, token, expires) VALUES ('orders/held', 'at 0 held 0 with epoch 4', '', 0, 0);
INSERT INTO "checkpoints" (name, checkpoint, owner, token, expires) VALUES ('orders/partition-0', 'after C:2852/P:2852 with epoch 2', '', 0, 0);
INSERT INTO "checkpoints" (name, checkpoint, owner, token, expires) VALUES ('orders/partition-1', 'after C:2852/P:2852 with epoch 2', '', 0, 0);
