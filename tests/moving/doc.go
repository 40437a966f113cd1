// Package moving tests the commands copy, export, import and verify from the outside. The command and both servers are
// processes. The tests share no code with the packages streamcopy, transfer and verify.
//
// # TestMove
//
// A seed gives a plan (plan_test.go): two dialects and protocols, a way to move, and the moments of the kills. The test
// writes a database with each feature that docs/programs/move-data.md names (streams_test.go, groups_test.go). It moves
// the database while a writer and a consumer run, and kills the command and the servers meanwhile (move_test.go). It
// checks that:
//
//   - The dry run refuses a target on which the move would fail, and writes nothing (obstacles_test.go).
//   - A run that the dry run has passed ends with the exit code 0, unless something is killed.
//   - The command does not end with 0 if the target goes back to a backup while it follows, unless it has copied the
//     rest again.
//   - At the end, an administrator, two ordinary users and each group see the same on both servers, and $all has the
//     same order (view_test.go, compare_test.go).
//   - The command verify agrees with this comparison, also after the test has damaged the copy (damage_test.go).
//
// A seed does not fix the order in which the processes run, so a failure may need several runs to come back:
//
//	SEED=7 go test ./tests/moving -run 'TestMove$' -count=10
//	SEEDS=200 go test ./tests/moving -run 'TestMove$' -timeout 1h
//
// # Other tests
//
// TestPlantedBugsAreFound builds the command with bugs, and checks that TestMove would fail for each. TestMoveWithKills
// interrupts a large copy. TestFigures prints the figures of bench/README.md.
package moving
