CREATE TABLE "checkpoints" (
	name       TEXT NOT NULL PRIMARY KEY,
	checkpoint TEXT,
	owner      TEXT NOT NULL DEFAULT '',
	token      BIGINT NOT NULL DEFAULT 0,
	expires    BIGINT NOT NULL DEFAULT 0
);
INSERT INTO "checkpoints" (name, checkpoint, owner, token, expires) VALUES ('$id:orders', 'after C:4620/P:4620 with partitions 4 epochs 2-3 (in use: do not clear), own key,at C:4620/P:4620,bc41db2f-ae30-455b-9b10-701fb37fd0c0,ms=1798729002565', '', 0, 0);
INSERT INTO "checkpoints" (name, checkpoint, owner, token, expires) VALUES ('$id:orders/partition-0', 'after C:6760/P:6760 with epoch 3,at C:6760/P:6760,9d58369f-0e92-462b-b1bd-e67d13cac75e,ms=1798729003150', '', 0, 0);
INSERT INTO "checkpoints" (name, checkpoint, owner, token, expires) VALUES ('$id:orders/partition-1', 'after C:6100/P:6100 with epoch 3,at C:6100/P:6100,0ea50222-c69f-49d5-947f-1e095fbf5e71,ms=1798729002898', '', 0, 0);
INSERT INTO "checkpoints" (name, checkpoint, owner, token, expires) VALUES ('$id:orders/partition-2', 'after C:6760/P:6760 held 1 with epoch 3,at C:6760/P:6760,9d58369f-0e92-462b-b1bd-e67d13cac75e,ms=1798729003150', '', 0, 0);
INSERT INTO "checkpoints" (name, checkpoint, owner, token, expires) VALUES ('$id:orders/partition-3', 'after C:6760/P:6760 held 0 with epoch 3,at C:6760/P:6760,9d58369f-0e92-462b-b1bd-e67d13cac75e,ms=1798729003150', '', 0, 0);
INSERT INTO "checkpoints" (name, checkpoint, owner, token, expires) VALUES ('orders', 'after C:4620/P:4620 with partitions 4 epochs 2-3 (in use: do not clear), own key', '', 117881503930019133, 0);
INSERT INTO "checkpoints" (name, checkpoint, owner, token, expires) VALUES ('orders/instance-0', 'at 5 with {}', '', 0, 0);
INSERT INTO "checkpoints" (name, checkpoint, owner, token, expires) VALUES ('orders/partition-0', 'after C:6760/P:6760 with epoch 3', '', 117881503940595930, 0);
INSERT INTO "checkpoints" (name, checkpoint, owner, token, expires) VALUES ('orders/partition-1', 'after C:6100/P:6100 with epoch 3', '', 117881503936922322, 0);
INSERT INTO "checkpoints" (name, checkpoint, owner, token, expires) VALUES ('orders/partition-2', 'after C:6760/P:6760 held 1 with epoch 3', '', 117881503940607647, 0);
INSERT INTO "checkpoints" (name, checkpoint, owner, token, expires) VALUES ('orders/partition-3', 'after C:6760/P:6760 held 0 with epoch 3', '', 117881503940548607, 0);
