CREATE TABLE "checkpoints" (
	name       TEXT NOT NULL PRIMARY KEY,
	checkpoint TEXT,
	owner      TEXT NOT NULL DEFAULT '',
	token      BIGINT NOT NULL DEFAULT 0,
	expires    BIGINT NOT NULL DEFAULT 0
);
INSERT INTO "checkpoints" (name, checkpoint, owner, token, expires) VALUES ('$id:orders', 'after C:4620/P:4620 with partitions 4 epochs 2-3 (in use: do not clear), own key,at C:4620/P:4620,f3c04609-d62f-4085-ae22-0f48676cb74b,ms=1798797727667', '', 0, 0);
INSERT INTO "checkpoints" (name, checkpoint, owner, token, expires) VALUES ('$id:orders/partition-0', 'after C:6760/P:6760 with epoch 3,at C:6760/P:6760,f3ac0345-0486-4b0b-90e7-089602af4170,ms=1798797727784', '', 0, 0);
INSERT INTO "checkpoints" (name, checkpoint, owner, token, expires) VALUES ('$id:orders/partition-1', 'after C:6760/P:6760 with epoch 3,at C:6760/P:6760,f3ac0345-0486-4b0b-90e7-089602af4170,ms=1798797727784', '', 0, 0);
INSERT INTO "checkpoints" (name, checkpoint, owner, token, expires) VALUES ('$id:orders/partition-2', 'after C:6760/P:6760 held 1 with epoch 3,at C:6760/P:6760,f3ac0345-0486-4b0b-90e7-089602af4170,ms=1798797727784', '', 0, 0);
INSERT INTO "checkpoints" (name, checkpoint, owner, token, expires) VALUES ('$id:orders/partition-3', 'after C:6760/P:6760 held 0 with epoch 3,at C:6760/P:6760,f3ac0345-0486-4b0b-90e7-089602af4170,ms=1798797727784', '', 0, 0);
INSERT INTO "checkpoints" (name, checkpoint, owner, token, expires) VALUES ('orders', 'after C:4620/P:4620 with partitions 4 epochs 2-3 (in use: do not clear), own key', '', 117886007883212021, 0);
INSERT INTO "checkpoints" (name, checkpoint, owner, token, expires) VALUES ('orders/instance-0', 'at 4 with {}', '', 0, 0);
INSERT INTO "checkpoints" (name, checkpoint, owner, token, expires) VALUES ('orders/partition-0', 'after C:6760/P:6760 with epoch 3', '', 117886007886136689, 0);
INSERT INTO "checkpoints" (name, checkpoint, owner, token, expires) VALUES ('orders/partition-1', 'after C:6760/P:6760 with epoch 3', '', 117886007886473294, 0);
INSERT INTO "checkpoints" (name, checkpoint, owner, token, expires) VALUES ('orders/partition-2', 'after C:6760/P:6760 held 1 with epoch 3', '', 117886007886431596, 0);
INSERT INTO "checkpoints" (name, checkpoint, owner, token, expires) VALUES ('orders/partition-3', 'after C:6760/P:6760 held 0 with epoch 3', '', 117886007886362432, 0);
