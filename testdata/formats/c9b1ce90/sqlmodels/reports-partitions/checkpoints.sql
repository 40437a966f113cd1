CREATE TABLE "checkpoints" (
	name       TEXT NOT NULL PRIMARY KEY,
	checkpoint TEXT,
	owner      TEXT NOT NULL DEFAULT '',
	token      BIGINT NOT NULL DEFAULT 0,
	expires    BIGINT NOT NULL DEFAULT 0
);
INSERT INTO "checkpoints" (name, checkpoint, owner, token, expires) VALUES ('$id:orders/partition-0', 'after C:3580/P:3580 with epoch 3,at C:3580/P:3580,85305a68-e29f-4097-a66a-864a081534fc,ms=1798729017339', '', 0, 0);
INSERT INTO "checkpoints" (name, checkpoint, owner, token, expires) VALUES ('$id:orders/partition-1', 'after C:3164/P:3164 with epoch 3,at C:3164/P:3164,798606f0-f556-4860-a041-6c152ab2a96c,ms=1798729017294', '', 0, 0);
INSERT INTO "checkpoints" (name, checkpoint, owner, token, expires) VALUES ('$id:orders/partition-2', 'after C:3684/P:3684 with epoch 3,at C:3684/P:3684,976dcc54-c6ae-4110-9199-0cfdc5842c68,ms=1798729017355', '', 0, 0);
INSERT INTO "checkpoints" (name, checkpoint, owner, token, expires) VALUES ('$id:orders/partition-3', 'after C:1604/P:1604 with epoch 3,at C:1604/P:1604,16259ef6-9672-4937-9f63-fb5d3b899370,ms=1798729017202', '', 0, 0);
INSERT INTO "checkpoints" (name, checkpoint, owner, token, expires) VALUES ('orders', 'start with partitions 4 epochs 2-3 (in use: do not clear), default key', '', 117881504882130746, 0);
INSERT INTO "checkpoints" (name, checkpoint, owner, token, expires) VALUES ('orders/instance-0', 'at 8 with {"id":"0f81eeacc08f8b33","ttlMilliseconds":1000,"partitions":[0,1,2,3],"problem":true,"handled":20,"view":"e879d2e16a5f3234"}', '', 0, 0);
INSERT INTO "checkpoints" (name, checkpoint, owner, token, expires) VALUES ('orders/partition-0', 'after C:3580/P:3580 with epoch 3', 'old-0 (lease of 1s)', 117881504897468542, 1798729018744);
INSERT INTO "checkpoints" (name, checkpoint, owner, token, expires) VALUES ('orders/partition-1', 'after C:3164/P:3164 with epoch 3', 'old-0 (lease of 1s)', 117881504897525435, 1798729018763);
INSERT INTO "checkpoints" (name, checkpoint, owner, token, expires) VALUES ('orders/partition-2', 'after C:3684/P:3684 with epoch 3', 'old-0 (lease of 1s)', 117881504892491294, 1798729018702);
INSERT INTO "checkpoints" (name, checkpoint, owner, token, expires) VALUES ('orders/partition-3', 'after C:1604/P:1604 with epoch 3', 'old-0 (lease of 1s)', 117881504895139104, 1798729020414);
