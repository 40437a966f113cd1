CREATE TABLE "checkpoints" (
	name       TEXT NOT NULL PRIMARY KEY,
	checkpoint TEXT,
	owner      TEXT NOT NULL DEFAULT '',
	token      BIGINT NOT NULL DEFAULT 0,
	expires    BIGINT NOT NULL DEFAULT 0
);
INSERT INTO "checkpoints" (name, checkpoint, owner, token, expires) VALUES ('$id:orders', 'after C:4620/P:4620 with partitions 4 epochs 2-3 (in use: do not clear), own key,at C:4620/P:4620,cf9dd225-b0d0-4171-83ed-76cee6d2618b,ms=1799433686244,where=cNhki', '', 0, 0);
INSERT INTO "checkpoints" (name, checkpoint, owner, token, expires) VALUES ('$id:orders/partition-0', 'after C:6760/P:6760 with epoch 3,at C:6760/P:6760,b0eb13a2-0951-4648-847b-61ea6db3d974,ms=1799433686392,where=cNhki', '', 0, 0);
INSERT INTO "checkpoints" (name, checkpoint, owner, token, expires) VALUES ('$id:orders/partition-1', 'after C:6760/P:6760 with epoch 3,at C:6760/P:6760,b0eb13a2-0951-4648-847b-61ea6db3d974,ms=1799433686392,where=cNhki', '', 0, 0);
INSERT INTO "checkpoints" (name, checkpoint, owner, token, expires) VALUES ('$id:orders/partition-2', 'after C:6760/P:6760 held 1 with epoch 3,at C:6760/P:6760,b0eb13a2-0951-4648-847b-61ea6db3d974,ms=1799433686392,where=cNhki', '', 0, 0);
INSERT INTO "checkpoints" (name, checkpoint, owner, token, expires) VALUES ('$id:orders/partition-3', 'after C:6760/P:6760 held 0 with epoch 3,at C:6760/P:6760,b0eb13a2-0951-4648-847b-61ea6db3d974,ms=1799433686392,where=cNhki', '', 0, 0);
INSERT INTO "checkpoints" (name, checkpoint, owner, token, expires) VALUES ('orders', 'after C:4620/P:4620 with partitions 4 epochs 2-3 (in use: do not clear), own key', '', 117927686065301674, 0);
INSERT INTO "checkpoints" (name, checkpoint, owner, token, expires) VALUES ('orders/instance-0', 'at 6 with {}', '', 0, 0);
INSERT INTO "checkpoints" (name, checkpoint, owner, token, expires) VALUES ('orders/partition-0', 'after C:6760/P:6760 with epoch 3', '', 117927686067718036, 0);
INSERT INTO "checkpoints" (name, checkpoint, owner, token, expires) VALUES ('orders/partition-1', 'after C:6760/P:6760 with epoch 3', '', 117927686067718601, 0);
INSERT INTO "checkpoints" (name, checkpoint, owner, token, expires) VALUES ('orders/partition-2', 'after C:6760/P:6760 held 1 with epoch 3', '', 117927686068638450, 0);
INSERT INTO "checkpoints" (name, checkpoint, owner, token, expires) VALUES ('orders/partition-3', 'after C:6760/P:6760 held 0 with epoch 3', '', 117927686069604534, 0);
