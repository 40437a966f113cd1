// Command formats writes samples of the data that this module stores, and its tests open them:
//
//	files      checkpoints of listener.FileStore
//	bolt       checkpoints of listener/boltstore
//	server     the log of a server, with streams, users, groups, links of the projections, events on which listeners have
//	           given up, and checkpoints and leases of listener.StreamStore
//	scavenged  the log of a server after a scavenge
//	killed     the log of a server whose process was killed while it wrote
//	unfinished the same, in the middle of a large append
//	all        the log of a server with groups on $all, their checkpoints and a parked message
//	ids        a checkpoint with its id, as listener.FileStore, listener/boltstore and listener.StreamStore keep it
//	workers    the log of a server with a group whose last worker had a filter
//	creation   the events and the receipt of an eventsrc.Transact that has only created a stream
//
// The samples boltmodels and streammodels have read models with held events, partitions, seats, an interrupted reset, void
// and removed records, notes of Config.Key and reports. Package tests/internal/samples/models describes these states.
//
// tests/external/sqlformats does the same for listener/sqlstore. A cluster has its logs in memory only.
//
// Samples show what a certain commit stored, so they are written by the code of that commit. They never change
// afterwards. docs/maintainers/compatibility.md says when a new sample is due and how to write it.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"maps"
	"os"
	"os/signal"
	"path/filepath"
	"slices"

	"github.com/goeventstore/eventstore/tests/internal/samples"
)

func main() {
	out := flag.String("out", "", "`folder` for the samples, which has the file checkpoints.txt")
	busy := flag.String("write-until-killed", "", "only run a server on this `folder` and write to it; the program starts itself so")
	large := flag.Bool("large", false, "with -write-until-killed: end with a large append")
	flag.Usage = func() {
		_, _ = fmt.Fprintln(flag.CommandLine.Output(), "usage: formats -out FOLDER [SAMPLE...]\nWithout the name of a sample it writes all.")
		flag.PrintDefaults()
	}
	flag.Parse()
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt)
	var err error
	switch {
	case *busy != "":
		err = writeUntilKilled(ctx, *busy, *large)
	case *out != "":
		err = writeSamples(ctx, *out, flag.Args())
	default:
		err = errors.New("want -out")
	}
	stop()
	if err != nil {
		_, _ = fmt.Fprintln(os.Stderr, "formats:", err)
		os.Exit(1)
	}
}

// writers write the samples, each into a folder with its name.
var writers = map[string]func(ctx context.Context, folder string, all []samples.Checkpoint) error{
	"files":        writeFiles,
	"bolt":         writeBolt,
	"server":       writeServer,
	"scavenged":    writeScavenged,
	"killed":       writeKilled,
	"unfinished":   writeUnfinished,
	"all":          writeGroupsOnAll,
	"ids":          writeIDs,
	"workers":      writeWorkers,
	"creation":     writeCreation,
	"boltmodels":   writeBoltModels,
	"streammodels": writeStreamModels,
}

// writeSamples writes the samples with these names, or all.
func writeSamples(ctx context.Context, out string, names []string) error {
	all, err := samples.ReadCheckpoints(out)
	if err != nil {
		return err
	}
	if len(names) == 0 {
		names = slices.Sorted(maps.Keys(writers))
	}
	for _, name := range names {
		write, ok := writers[name]
		if !ok {
			return fmt.Errorf("there is no sample %q", name)
		}
		folder := filepath.Join(out, name)
		if err := os.Mkdir(folder, 0o750); err != nil { // a sample that is there stays as it is
			return err
		}
		if err := write(ctx, folder, all); err != nil {
			return fmt.Errorf("%s: %w", name, err)
		}
	}
	return nil
}
