CREATE TABLE "checkpoints" (
	name       TEXT NOT NULL PRIMARY KEY,
	checkpoint TEXT,
	owner      TEXT NOT NULL DEFAULT '',
	token      BIGINT NOT NULL DEFAULT 0,
	expires    BIGINT NOT NULL DEFAULT 0
);
INSERT INTO "checkpoints" (name, checkpoint, owner, token, expires) VALUES ('$id:orders/partition-0', 'after C:4318/P:4318 with epoch 7,at C:4318/P:4318,9049424b-b553-4587-b8ab-0e27514301b9,ms=1798674794862', '', 0, 0);
INSERT INTO "checkpoints" (name, checkpoint, owner, token, expires) VALUES ('$id:orders/partition-1', 'after C:4318/P:4318 with epoch 7,at C:4318/P:4318,9049424b-b553-4587-b8ab-0e27514301b9,ms=1798674794862', '', 0, 0);
INSERT INTO "checkpoints" (name, checkpoint, owner, token, expires) VALUES ('$id:orders/partition-2', 'after C:4318/P:4318 with epoch 7,at C:4318/P:4318,9049424b-b553-4587-b8ab-0e27514301b9,ms=1798674794862', '', 0, 0);
INSERT INTO "checkpoints" (name, checkpoint, owner, token, expires) VALUES ('$id:orders/partition-3', 'after C:4318/P:4318 with epoch 7,at C:4318/P:4318,9049424b-b553-4587-b8ab-0e27514301b9,ms=1798674794862', '', 0, 0);
INSERT INTO "checkpoints" (name, checkpoint, owner, token, expires) VALUES ('orders', 'start with partitions 4 epochs 6-7 (in use: do not clear)', '', 117877951355962786, 0);
INSERT INTO "checkpoints" (name, checkpoint, owner, token, expires) VALUES ('orders/instance-0', 'at 4 with {}', '', 0, 0);
INSERT INTO "checkpoints" (name, checkpoint, owner, token, expires) VALUES ('orders/partition-0', 'after C:4318/P:4318 with epoch 7', '', 117877951356476552, 0);
INSERT INTO "checkpoints" (name, checkpoint, owner, token, expires) VALUES ('orders/partition-1', 'after C:4318/P:4318 with epoch 7', '', 117877951356527701, 0);
INSERT INTO "checkpoints" (name, checkpoint, owner, token, expires) VALUES ('orders/partition-2', 'after C:4318/P:4318 with epoch 7', '', 117877951356576623, 0);
INSERT INTO "checkpoints" (name, checkpoint, owner, token, expires) VALUES ('orders/partition-3', 'after C:4318/P:4318 with epoch 7', '', 117877951356573397, 0);
