CREATE TABLE "checkpoints" (
	name       TEXT NOT NULL PRIMARY KEY,
	checkpoint TEXT,
	owner      TEXT NOT NULL DEFAULT '',
	token      BIGINT NOT NULL DEFAULT 0,
	expires    BIGINT NOT NULL DEFAULT 0
);
INSERT INTO "checkpoints" (name, checkpoint, owner, token, expires) VALUES ('$id:orders/partition-0', 'after C:4318/P:4318 with epoch 7,at C:4318/P:4318,3528e20a-acb3-41f6-ba89-2c7856468911,ms=1798797731316', '', 0, 0);
INSERT INTO "checkpoints" (name, checkpoint, owner, token, expires) VALUES ('$id:orders/partition-1', 'after C:4318/P:4318 with epoch 7,at C:4318/P:4318,3528e20a-acb3-41f6-ba89-2c7856468911,ms=1798797731316', '', 0, 0);
INSERT INTO "checkpoints" (name, checkpoint, owner, token, expires) VALUES ('$id:orders/partition-2', 'after C:4318/P:4318 with epoch 7,at C:4318/P:4318,3528e20a-acb3-41f6-ba89-2c7856468911,ms=1798797731316', '', 0, 0);
INSERT INTO "checkpoints" (name, checkpoint, owner, token, expires) VALUES ('$id:orders/partition-3', 'after C:4318/P:4318 with epoch 7,at C:4318/P:4318,3528e20a-acb3-41f6-ba89-2c7856468911,ms=1798797731316', '', 0, 0);
INSERT INTO "checkpoints" (name, checkpoint, owner, token, expires) VALUES ('orders', 'start with partitions 4 epochs 6-7 (in use: do not clear), default key', '', 117886008118948514, 0);
INSERT INTO "checkpoints" (name, checkpoint, owner, token, expires) VALUES ('orders/instance-0', 'at 12 with {}', '', 0, 0);
INSERT INTO "checkpoints" (name, checkpoint, owner, token, expires) VALUES ('orders/partition-0', 'after C:4318/P:4318 with epoch 7', '', 117886008120852885, 0);
INSERT INTO "checkpoints" (name, checkpoint, owner, token, expires) VALUES ('orders/partition-1', 'after C:4318/P:4318 with epoch 7', '', 117886008120838700, 0);
INSERT INTO "checkpoints" (name, checkpoint, owner, token, expires) VALUES ('orders/partition-2', 'after C:4318/P:4318 with epoch 7', '', 117886008120930316, 0);
INSERT INTO "checkpoints" (name, checkpoint, owner, token, expires) VALUES ('orders/partition-3', 'after C:4318/P:4318 with epoch 7', '', 117886008120919174, 0);
