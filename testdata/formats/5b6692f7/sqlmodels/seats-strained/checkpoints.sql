CREATE TABLE "checkpoints" (
	name       TEXT NOT NULL PRIMARY KEY,
	checkpoint TEXT,
	owner      TEXT NOT NULL DEFAULT '',
	token      BIGINT NOT NULL DEFAULT 0,
	expires    BIGINT NOT NULL DEFAULT 0
);
INSERT INTO "checkpoints" (name, checkpoint, owner, token, expires) VALUES ('$id:orders/partition-0', 'after C:2852/P:2852 with epoch 3,at C:2852/P:2852,94084980-a639-4fad-8524-016e6fe2cab9,ms=1798797738164', '', 0, 0);
INSERT INTO "checkpoints" (name, checkpoint, owner, token, expires) VALUES ('$id:orders/partition-1', 'after C:2852/P:2852 with epoch 3,at C:2852/P:2852,94084980-a639-4fad-8524-016e6fe2cab9,ms=1798797738164', '', 0, 0);
INSERT INTO "checkpoints" (name, checkpoint, owner, token, expires) VALUES ('$id:orders/partition-2', 'after C:2852/P:2852 with epoch 3,at C:2852/P:2852,94084980-a639-4fad-8524-016e6fe2cab9,ms=1798797738164', '', 0, 0);
INSERT INTO "checkpoints" (name, checkpoint, owner, token, expires) VALUES ('$id:orders/partition-3', 'after C:2852/P:2852 with epoch 3,at C:2852/P:2852,94084980-a639-4fad-8524-016e6fe2cab9,ms=1798797738164', '', 0, 0);
INSERT INTO "checkpoints" (name, checkpoint, owner, token, expires) VALUES ('orders', 'start with partitions 4 epochs 2-3 (in use: do not clear), default key', '', 117886008569289506, 0);
INSERT INTO "checkpoints" (name, checkpoint, owner, token, expires) VALUES ('orders/instance-0', 'at 321 with {"id":"d4f2ab23017810b2","ttlMilliseconds":1000,"partitions":[0,1,2,3],"handled":8,"strain":2,"view":"943e762a053cb3c0"}', '', 0, 0);
INSERT INTO "checkpoints" (name, checkpoint, owner, token, expires) VALUES ('orders/instance-1', 'at 317 with {"id":"f24f8fedd0b3bd79","ttlMilliseconds":1000,"partitions":[2,3],"starting":true,"handled":8,"strain":2}', '', 0, 0);
INSERT INTO "checkpoints" (name, checkpoint, owner, token, expires) VALUES ('orders/partition-0', 'after C:2852/P:2852 with epoch 3', 'old-0 (lease of 1s)', 117886008570289759, 1798797769207);
INSERT INTO "checkpoints" (name, checkpoint, owner, token, expires) VALUES ('orders/partition-1', 'after C:2852/P:2852 with epoch 3', 'old-0 (lease of 1s)', 117886008570268274, 1798797769224);
INSERT INTO "checkpoints" (name, checkpoint, owner, token, expires) VALUES ('orders/partition-2', 'after C:2852/P:2852 with epoch 3', 'old-1 (lease of 1s)', 117886008570871583, 1798797739210);
INSERT INTO "checkpoints" (name, checkpoint, owner, token, expires) VALUES ('orders/partition-3', 'after C:2852/P:2852 with epoch 3', 'old-1 (lease of 1s)', 117886008571009701, 1798797769224);
