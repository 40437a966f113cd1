CREATE TABLE "checkpoints" (
	name       TEXT NOT NULL PRIMARY KEY,
	checkpoint TEXT,
	owner      TEXT NOT NULL DEFAULT '',
	token      BIGINT NOT NULL DEFAULT 0,
	expires    BIGINT NOT NULL DEFAULT 0
);
INSERT INTO "checkpoints" (name, checkpoint, owner, token, expires) VALUES ('$id:orders', 'after C:6588/P:6588 held 3,at C:6588/P:6588,9752334a-645e-44f7-84a6-10786959bd94,ms=1798797737278', '', 0, 0);
INSERT INTO "checkpoints" (name, checkpoint, owner, token, expires) VALUES ('orders', 'after C:6588/P:6588 held 3', '', 117886008503316551, 0);
