CREATE TABLE "checkpoints" (
	name       TEXT NOT NULL PRIMARY KEY,
	checkpoint TEXT,
	owner      TEXT NOT NULL DEFAULT '',
	token      BIGINT NOT NULL DEFAULT 0,
	expires    BIGINT NOT NULL DEFAULT 0
);
INSERT INTO "checkpoints" (name, checkpoint, owner, token, expires) VALUES ('$id:orders/partition-0', 'after C:2852/P:2852 with epoch 3,at C:2852/P:2852,fab8b661-5ee9-4187-953e-f9c879be682c,ms=1798797736374', '', 0, 0);
INSERT INTO "checkpoints" (name, checkpoint, owner, token, expires) VALUES ('$id:orders/partition-1', 'after C:2852/P:2852 with epoch 3,at C:2852/P:2852,fab8b661-5ee9-4187-953e-f9c879be682c,ms=1798797736374', '', 0, 0);
INSERT INTO "checkpoints" (name, checkpoint, owner, token, expires) VALUES ('$id:orders/partition-2', 'after C:2852/P:2852 with epoch 3,at C:2852/P:2852,fab8b661-5ee9-4187-953e-f9c879be682c,ms=1798797736374', '', 0, 0);
INSERT INTO "checkpoints" (name, checkpoint, owner, token, expires) VALUES ('$id:orders/partition-3', 'after C:2852/P:2852 with epoch 3,at C:2852/P:2852,fab8b661-5ee9-4187-953e-f9c879be682c,ms=1798797736374', '', 0, 0);
INSERT INTO "checkpoints" (name, checkpoint, owner, token, expires) VALUES ('orders', 'start with partitions 4 epochs 2-3 (in use: do not clear), own key', '', 117886008451395460, 0);
INSERT INTO "checkpoints" (name, checkpoint, owner, token, expires) VALUES ('orders/instance-0', 'at 4 with {}', '', 0, 0);
INSERT INTO "checkpoints" (name, checkpoint, owner, token, expires) VALUES ('orders/partition-0', 'after C:2852/P:2852 with epoch 3', '', 117886008453957429, 0);
INSERT INTO "checkpoints" (name, checkpoint, owner, token, expires) VALUES ('orders/partition-1', 'after C:2852/P:2852 with epoch 3', '', 117886008453773537, 0);
INSERT INTO "checkpoints" (name, checkpoint, owner, token, expires) VALUES ('orders/partition-2', 'after C:2852/P:2852 with epoch 3', '', 117886008453840836, 0);
INSERT INTO "checkpoints" (name, checkpoint, owner, token, expires) VALUES ('orders/partition-3', 'after C:2852/P:2852 with epoch 3', '', 117886008453978179, 0);
