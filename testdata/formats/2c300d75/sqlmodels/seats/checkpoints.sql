CREATE TABLE "checkpoints" (
	name       TEXT NOT NULL PRIMARY KEY,
	checkpoint TEXT,
	owner      TEXT NOT NULL DEFAULT '',
	token      BIGINT NOT NULL DEFAULT 0,
	expires    BIGINT NOT NULL DEFAULT 0
);
INSERT INTO "checkpoints" (name, checkpoint, owner, token, expires) VALUES ('$id:orders/partition-0', 'after C:4412/P:4412 with epoch 3,at C:4412/P:4412,b57f420b-59bc-44af-95c4-e7a18227661a,ms=1798674794300', '', 0, 0);
INSERT INTO "checkpoints" (name, checkpoint, owner, token, expires) VALUES ('$id:orders/partition-1', 'after C:3996/P:3996 with epoch 3,at C:3996/P:3996,f4779a68-fee8-41a4-be38-a104d5b00d0e,ms=1798674794296', '', 0, 0);
INSERT INTO "checkpoints" (name, checkpoint, owner, token, expires) VALUES ('$id:orders/partition-2', 'after C:4516/P:4516 with epoch 3,at C:4516/P:4516,49af8a4e-7f9e-4fd8-a409-c9a6fa36ee19,ms=1798674794301', '', 0, 0);
INSERT INTO "checkpoints" (name, checkpoint, owner, token, expires) VALUES ('$id:orders/partition-3', 'after C:4100/P:4100 with epoch 3,at C:4100/P:4100,6527db95-edc0-44c4-89e4-3d38c4899245,ms=1798674794297', '', 0, 0);
INSERT INTO "checkpoints" (name, checkpoint, owner, token, expires) VALUES ('orders', 'start with partitions 4 epochs 2-3 (in use: do not clear)', '', 117877951317039487, 0);
INSERT INTO "checkpoints" (name, checkpoint, owner, token, expires) VALUES ('orders/instance-0', 'at 2 with {"id":"07123366a6b45f00","ttlMilliseconds":1000,"partitions":[0,1]}', '', 0, 0);
INSERT INTO "checkpoints" (name, checkpoint, owner, token, expires) VALUES ('orders/instance-1', 'at 1 with {"id":"9c64744f1acb72ed","ttlMilliseconds":1000,"partitions":[2,3]}', '', 0, 0);
INSERT INTO "checkpoints" (name, checkpoint, owner, token, expires) VALUES ('orders/partition-0', 'after C:4412/P:4412 with epoch 3', 'old-0 (lease of 1s)', 117877951317198095, 1798674795302);
INSERT INTO "checkpoints" (name, checkpoint, owner, token, expires) VALUES ('orders/partition-1', 'after C:3996/P:3996 with epoch 3', 'old-0 (lease of 1s)', 117877951317208112, 1798674795296);
INSERT INTO "checkpoints" (name, checkpoint, owner, token, expires) VALUES ('orders/partition-2', 'after C:4516/P:4516 with epoch 3', 'old-1 (lease of 1s)', 117877951317816861, 1798674795302);
INSERT INTO "checkpoints" (name, checkpoint, owner, token, expires) VALUES ('orders/partition-3', 'after C:4100/P:4100 with epoch 3', 'old-1 (lease of 1s)', 117877951317861267, 1798674795299);
