CREATE TABLE "checkpoints" (
	name       TEXT NOT NULL PRIMARY KEY,
	checkpoint TEXT,
	owner      TEXT NOT NULL DEFAULT '',
	token      BIGINT NOT NULL DEFAULT 0,
	expires    BIGINT NOT NULL DEFAULT 0
);
INSERT INTO "checkpoints" (name, checkpoint, owner, token, expires) VALUES ('$id:orders', 'after C:2852/P:2852 with partitions 4 epochs 2-3 (in use: do not clear), default key,at C:2852/P:2852,4ff7dd0a-a061-4027-8fc9-92f03ade5800,ms=1798797727999', '', 0, 0);
INSERT INTO "checkpoints" (name, checkpoint, owner, token, expires) VALUES ('$id:orders/partition-0', 'after C:5348/P:5348 with epoch 3,at C:5348/P:5348,c4a24478-372b-4b8c-b103-e0c1f24a2f75,ms=1798797728069', '', 0, 0);
INSERT INTO "checkpoints" (name, checkpoint, owner, token, expires) VALUES ('$id:orders/partition-1', 'after C:5348/P:5348 with epoch 3,at C:5348/P:5348,c4a24478-372b-4b8c-b103-e0c1f24a2f75,ms=1798797728069', '', 0, 0);
INSERT INTO "checkpoints" (name, checkpoint, owner, token, expires) VALUES ('$id:orders/partition-2', 'after C:5348/P:5348 with epoch 3,at C:5348/P:5348,c4a24478-372b-4b8c-b103-e0c1f24a2f75,ms=1798797728069', '', 0, 0);
INSERT INTO "checkpoints" (name, checkpoint, owner, token, expires) VALUES ('$id:orders/partition-3', 'after C:3268/P:3268 with epoch 3,at C:3268/P:3268,3250bfc1-f3c8-4e31-9d39-64a5f83989b9,ms=1798797728035', '', 0, 0);
INSERT INTO "checkpoints" (name, checkpoint, owner, token, expires) VALUES ('orders', 'after C:2852/P:2852 with partitions 4 epochs 2-3 (in use: do not clear), default key', '', 117886007907711667, 0);
INSERT INTO "checkpoints" (name, checkpoint, owner, token, expires) VALUES ('orders/instance-0', 'at 4 with {}', '', 0, 0);
INSERT INTO "checkpoints" (name, checkpoint, owner, token, expires) VALUES ('orders/partition-0', 'after C:5348/P:5348 with epoch 3', '', 117886007908195421, 0);
INSERT INTO "checkpoints" (name, checkpoint, owner, token, expires) VALUES ('orders/partition-1', 'after C:5348/P:5348 with epoch 3', '', 117886007908213733, 0);
INSERT INTO "checkpoints" (name, checkpoint, owner, token, expires) VALUES ('orders/partition-2', 'after C:5348/P:5348 with epoch 3', '', 117886007908258235, 0);
INSERT INTO "checkpoints" (name, checkpoint, owner, token, expires) VALUES ('orders/partition-3', 'after C:3268/P:3268 with epoch 3', '', 117886007908279076, 0);
