CREATE TABLE "checkpoints" (
	name       TEXT NOT NULL PRIMARY KEY,
	checkpoint TEXT,
	owner      TEXT NOT NULL DEFAULT '',
	token      BIGINT NOT NULL DEFAULT 0,
	expires    BIGINT NOT NULL DEFAULT 0
);
INSERT INTO "checkpoints" (name, checkpoint, owner, token, expires) VALUES ('$id:orders', 'after C:2852/P:2852 with partitions 4 epochs 2-3 (in use: do not clear),at C:2852/P:2852,699341a9-da2b-4488-9139-8bca8d94c562,ms=1798674794013', '', 0, 0);
INSERT INTO "checkpoints" (name, checkpoint, owner, token, expires) VALUES ('$id:orders/partition-0', 'after C:5348/P:5348 with epoch 3,at C:5348/P:5348,6e236715-c79d-49f7-bd88-dc0a341fd696,ms=1798674794094', '', 0, 0);
INSERT INTO "checkpoints" (name, checkpoint, owner, token, expires) VALUES ('$id:orders/partition-1', 'after C:5348/P:5348 with epoch 3,at C:5348/P:5348,6e236715-c79d-49f7-bd88-dc0a341fd696,ms=1798674794094', '', 0, 0);
INSERT INTO "checkpoints" (name, checkpoint, owner, token, expires) VALUES ('$id:orders/partition-2', 'after C:5348/P:5348 with epoch 3,at C:5348/P:5348,6e236715-c79d-49f7-bd88-dc0a341fd696,ms=1798674794094', '', 0, 0);
INSERT INTO "checkpoints" (name, checkpoint, owner, token, expires) VALUES ('$id:orders/partition-3', 'after C:3268/P:3268 with epoch 3,at C:3268/P:3268,acfa405a-fe86-49d6-9223-138f21936c2e,ms=1798674794036', '', 0, 0);
INSERT INTO "checkpoints" (name, checkpoint, owner, token, expires) VALUES ('orders', 'after C:2852/P:2852 with partitions 4 epochs 2-3 (in use: do not clear)', '', 117877951305837221, 0);
INSERT INTO "checkpoints" (name, checkpoint, owner, token, expires) VALUES ('orders/instance-0', 'at 2 with {}', '', 0, 0);
INSERT INTO "checkpoints" (name, checkpoint, owner, token, expires) VALUES ('orders/partition-0', 'after C:5348/P:5348 with epoch 3', '', 117877951306001089, 0);
INSERT INTO "checkpoints" (name, checkpoint, owner, token, expires) VALUES ('orders/partition-1', 'after C:5348/P:5348 with epoch 3', '', 117877951305992280, 0);
INSERT INTO "checkpoints" (name, checkpoint, owner, token, expires) VALUES ('orders/partition-2', 'after C:5348/P:5348 with epoch 3', '', 117877951305946893, 0);
INSERT INTO "checkpoints" (name, checkpoint, owner, token, expires) VALUES ('orders/partition-3', 'after C:3268/P:3268 with epoch 3', '', 117877951305930586, 0);
