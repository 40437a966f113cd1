CREATE TABLE "checkpoints" (
	name       TEXT NOT NULL PRIMARY KEY,
	checkpoint TEXT,
	owner      TEXT NOT NULL DEFAULT '',
	token      BIGINT NOT NULL DEFAULT 0,
	expires    BIGINT NOT NULL DEFAULT 0
);
INSERT INTO "checkpoints" (name, checkpoint, owner, token, expires) VALUES ('.hidden', 'after 8', '', 0, 0);
INSERT INTO "checkpoints" (name, checkpoint, owner, token, expires) VALUES ('Books/Übersicht %2f "A: B" ..', 'after 7', '', 0, 0);
INSERT INTO "checkpoints" (name, checkpoint, owner, token, expires) VALUES ('after a number', 'after 4611686018427387903', '', 0, 0);
INSERT INTO "checkpoints" (name, checkpoint, owner, token, expires) VALUES ('after a position', 'after C:4611686018427387903/P:4611686018427387902', '', 0, 0);
INSERT INTO "checkpoints" (name, checkpoint, owner, token, expires) VALUES ('at a number', 'at 0', '', 0, 0);
INSERT INTO "checkpoints" (name, checkpoint, owner, token, expires) VALUES ('at a position', 'at C:1040/P:1020', '', 0, 0);
INSERT INTO "checkpoints" (name, checkpoint, owner, token, expires) VALUES ('behind a position', 'behind C:2080/P:2080', '', 0, 0);
INSERT INTO "checkpoints" (name, checkpoint, owner, token, expires) VALUES ('end', 'end', '', 0, 0);
INSERT INTO "checkpoints" (name, checkpoint, owner, token, expires) VALUES ('expired', 'after C:12/P:12', 'somebody (lease of 1ms)', 117886007659897337, 1798797724303);
INSERT INTO "checkpoints" (name, checkpoint, owner, token, expires) VALUES ('held', 'after 10', 'somebody (lease of 876000h0m0s)', 117886007659846436, 4952397724301);
INSERT INTO "checkpoints" (name, checkpoint, owner, token, expires) VALUES ('held without a checkpoint', NULL, 'somebody (lease of 876000h0m0s)', 117886007659969364, 4952397724306);
INSERT INTO "checkpoints" (name, checkpoint, owner, token, expires) VALUES ('long 0123456789 0123456789 0123456789 0123456789 0123456789 0123456789 0123456789 0123456789 0123456789 0123456789 0123456789 0123456789 0123456789 0123456789 0123456789 0123456789 0123456789 0123456789 0123456789 0123456789 ', 'after 9', '', 0, 0);
INSERT INTO "checkpoints" (name, checkpoint, owner, token, expires) VALUES ('released', 'after 11', '', 117886007659914284, 0);
INSERT INTO "checkpoints" (name, checkpoint, owner, token, expires) VALUES ('start', 'start', '', 0, 0);
