CREATE TABLE "checkpoints" (
	name       TEXT NOT NULL PRIMARY KEY,
	checkpoint TEXT,
	owner      TEXT NOT NULL DEFAULT '',
	token      BIGINT NOT NULL DEFAULT 0,
	expires    BIGINT NOT NULL DEFAULT 0
);
INSERT INTO "checkpoints" (name, checkpoint, owner, token, expires) VALUES ('$id:orders/partition-0', 'after C:2852/P:2852 with epoch 3,at C:2852/P:2852,2e3897b7-2337-4fe5-9ccc-836bd672cf53,ms=1798729026745', '', 0, 0);
INSERT INTO "checkpoints" (name, checkpoint, owner, token, expires) VALUES ('$id:orders/partition-1', 'after C:2852/P:2852 with epoch 3,at C:2852/P:2852,2e3897b7-2337-4fe5-9ccc-836bd672cf53,ms=1798729026745', '', 0, 0);
INSERT INTO "checkpoints" (name, checkpoint, owner, token, expires) VALUES ('$id:orders/partition-2', 'after C:2852/P:2852 with epoch 3,at C:2852/P:2852,2e3897b7-2337-4fe5-9ccc-836bd672cf53,ms=1798729026745', '', 0, 0);
INSERT INTO "checkpoints" (name, checkpoint, owner, token, expires) VALUES ('$id:orders/partition-3', 'after C:2852/P:2852 with epoch 3,at C:2852/P:2852,2e3897b7-2337-4fe5-9ccc-836bd672cf53,ms=1798729026745', '', 0, 0);
INSERT INTO "checkpoints" (name, checkpoint, owner, token, expires) VALUES ('orders', 'start with partitions 4 epochs 2-3 (in use: do not clear), default key', '', 117881505497355068, 0);
INSERT INTO "checkpoints" (name, checkpoint, owner, token, expires) VALUES ('orders/instance-0', 'at 301 with {"id":"d4865c4b6c312953","ttlMilliseconds":1000,"partitions":[0,1],"handled":8,"strain":2,"view":"9e0e8af678b7ef06"}', '', 0, 0);
INSERT INTO "checkpoints" (name, checkpoint, owner, token, expires) VALUES ('orders/instance-1', 'at 298 with {"id":"bb5ae250914528b4","ttlMilliseconds":1000,"partitions":[0,1,2,3],"handled":8,"strain":2}', '', 0, 0);
INSERT INTO "checkpoints" (name, checkpoint, owner, token, expires) VALUES ('orders/partition-0', 'after C:2852/P:2852 with epoch 3', 'old-1 (lease of 1s)', 117881505505945989, 1798729058017);
INSERT INTO "checkpoints" (name, checkpoint, owner, token, expires) VALUES ('orders/partition-1', 'after C:2852/P:2852 with epoch 3', '', 117881505507405942, 0);
INSERT INTO "checkpoints" (name, checkpoint, owner, token, expires) VALUES ('orders/partition-2', 'after C:2852/P:2852 with epoch 3', 'old-0 (lease of 1s)', 117881505510731941, 1798729028002);
INSERT INTO "checkpoints" (name, checkpoint, owner, token, expires) VALUES ('orders/partition-3', 'after C:2852/P:2852 with epoch 3', 'old-0 (lease of 1s)', 117881505513342702, 1798729058029);
