CREATE TABLE "checkpoints" (
	name       TEXT NOT NULL PRIMARY KEY,
	checkpoint TEXT,
	owner      TEXT NOT NULL DEFAULT '',
	token      BIGINT NOT NULL DEFAULT 0,
	expires    BIGINT NOT NULL DEFAULT 0
);
INSERT INTO "checkpoints" (name, checkpoint, owner, token, expires) VALUES ('$id:orders/partition-0', 'after C:2852/P:2852 with epoch 3,at C:2852/P:2852,d6bad0ad-f8b8-4d10-9426-30780bd31c95,ms=1798797736084', '', 0, 0);
INSERT INTO "checkpoints" (name, checkpoint, owner, token, expires) VALUES ('$id:orders/partition-1', 'after C:2852/P:2852 with epoch 3,at C:2852/P:2852,d6bad0ad-f8b8-4d10-9426-30780bd31c95,ms=1798797736084', '', 0, 0);
INSERT INTO "checkpoints" (name, checkpoint, owner, token, expires) VALUES ('$id:orders/partition-2', 'after C:2852/P:2852 with epoch 3,at C:2852/P:2852,d6bad0ad-f8b8-4d10-9426-30780bd31c95,ms=1798797736084', '', 0, 0);
INSERT INTO "checkpoints" (name, checkpoint, owner, token, expires) VALUES ('$id:orders/partition-3', 'after C:2852/P:2852 with epoch 3,at C:2852/P:2852,d6bad0ad-f8b8-4d10-9426-30780bd31c95,ms=1798797736084', '', 0, 0);
INSERT INTO "checkpoints" (name, checkpoint, owner, token, expires) VALUES ('orders', 'start with partitions 4 epochs 2-3 (in use: do not clear), default key', '', 117886008432917199, 0);
INSERT INTO "checkpoints" (name, checkpoint, owner, token, expires) VALUES ('orders/instance-0', 'at 4 with {}', '', 0, 0);
INSERT INTO "checkpoints" (name, checkpoint, owner, token, expires) VALUES ('orders/partition-0', 'after C:2852/P:2852 with epoch 3', '', 117886008434266214, 0);
INSERT INTO "checkpoints" (name, checkpoint, owner, token, expires) VALUES ('orders/partition-1', 'after C:2852/P:2852 with epoch 3', '', 117886008434275540, 0);
INSERT INTO "checkpoints" (name, checkpoint, owner, token, expires) VALUES ('orders/partition-2', 'after C:2852/P:2852 with epoch 3', '', 117886008434270354, 0);
INSERT INTO "checkpoints" (name, checkpoint, owner, token, expires) VALUES ('orders/partition-3', 'after C:2852/P:2852 with epoch 3', '', 117886008434231937, 0);
