CREATE TABLE "checkpoints" (
	name       TEXT NOT NULL PRIMARY KEY,
	checkpoint TEXT,
	owner      TEXT NOT NULL DEFAULT '',
	token      BIGINT NOT NULL DEFAULT 0,
	expires    BIGINT NOT NULL DEFAULT 0
);
INSERT INTO "checkpoints" (name, checkpoint, owner, token, expires) VALUES ('$id:orders', 'after C:4620/P:4620 with partitions 4 epochs 2-3 (in use: do not clear),at C:4620/P:4620,24b7cdac-bdd9-4373-8b16-f32b23ce4ab7,ms=1798674793802', '', 0, 0);
INSERT INTO "checkpoints" (name, checkpoint, owner, token, expires) VALUES ('$id:orders/partition-0', 'after C:6726/P:6726 with epoch 3,at C:6726/P:6726,5bfc1529-d505-4332-9877-fc56721d3d1b,ms=1798674793820', '', 0, 0);
INSERT INTO "checkpoints" (name, checkpoint, owner, token, expires) VALUES ('$id:orders/partition-1', 'after C:7200/P:7200 with epoch 3,at C:7200/P:7200,792f27cf-c33b-430b-b91f-55c636c5cf8b,ms=1798674793821', '', 0, 0);
INSERT INTO "checkpoints" (name, checkpoint, owner, token, expires) VALUES ('$id:orders/partition-2', 'after C:7200/P:7200 held 1 with epoch 3,at C:7200/P:7200,792f27cf-c33b-430b-b91f-55c636c5cf8b,ms=1798674793821', '', 0, 0);
INSERT INTO "checkpoints" (name, checkpoint, owner, token, expires) VALUES ('$id:orders/partition-3', 'after C:7200/P:7200 held 0 with epoch 3,at C:7200/P:7200,792f27cf-c33b-430b-b91f-55c636c5cf8b,ms=1798674793821', '', 0, 0);
INSERT INTO "checkpoints" (name, checkpoint, owner, token, expires) VALUES ('orders', 'after C:4620/P:4620 with partitions 4 epochs 2-3 (in use: do not clear)', '', 117877951287438141, 0);
INSERT INTO "checkpoints" (name, checkpoint, owner, token, expires) VALUES ('orders/instance-0', 'at 2 with {}', '', 0, 0);
INSERT INTO "checkpoints" (name, checkpoint, owner, token, expires) VALUES ('orders/partition-0', 'after C:6726/P:6726 with epoch 3', '', 117877951287703151, 0);
INSERT INTO "checkpoints" (name, checkpoint, owner, token, expires) VALUES ('orders/partition-1', 'after C:7200/P:7200 with epoch 3', '', 117877951287718749, 0);
INSERT INTO "checkpoints" (name, checkpoint, owner, token, expires) VALUES ('orders/partition-2', 'after C:7200/P:7200 held 1 with epoch 3', '', 117877951287670031, 0);
INSERT INTO "checkpoints" (name, checkpoint, owner, token, expires) VALUES ('orders/partition-3', 'after C:7200/P:7200 held 0 with epoch 3', '', 117877951287664965, 0);
