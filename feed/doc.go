// Package feed keeps an external index, such as that of a search engine, up to date with the events of a stream. It can
// rebuild the index without downtime, because the old copy serves searches until the new one is complete.
//
//	f, err := feed.New(client, feed.Config{
//		Listener: listener.Config{
//			Name: "search", Stream: eventstore.AllStreams, Where: eventstore.Category("article"), Store: store,
//		},
//		Rate: 500, // documents per second
//	}, feed.Values(articles, nil), index)
//	if err != nil {
//		return err
//	}
//	return f.Run(ctx)
//
// A [Source] turns events into documents: [Values] produces the current state of each aggregate, and [Events] produces
// one document per event. You connect the feed to your search engine by implementing [Index]. The program in
// examples/search does this for SQLite.
//
// # Generations
//
// A generation is a complete, numbered copy of the index. The one that serves searches is the live generation. To
// rebuild the index, restart the program with a different [Config.Generation]. [Feed.Run] then
//
//  1. creates the new generation and fills it from all events, while it keeps updating the live one,
//  2. pauses the live generation once the new one has caught up with it,
//  3. switches searches to the new generation, or resumes the live one if [Index.Switch] fails,
//  4. deletes the old generation.
//
// The program can be stopped or killed at any point, because the next run asks the index which generations exist and
// resumes from their checkpoints. Searches always see a complete generation, so there is nothing to search until the
// first one has been built.
//
// The feed does not switch while the new generation has held, skipped or parked an event that the live one has not,
// because searches would lose its documents. It keeps both up to date, and logs a warning that names the event and the
// ways out. The first generation replaces nothing, so it serves without such events.
//
// If the index was lost, restart the program, and the feed rebuilds it. If the checkpoints were lost, the feed resends
// all documents. After the index or the event store was restored from a backup, you have to build a new generation.
//
// # Several instances
//
// If the checkpoint store grants leases, one instance is active while the others stand by. The active one decides which
// generation is built, so do not run different values of [Config.Generation] for longer than a deployment takes.
//
// A process that has lost its lease can still change the index until it notices. So set [listener.Config.ReclaimLease]
// only if you are sure that the old process has exited. To keep a suspended process from writing an outdated [Value],
// store its Sequence with each document, and ignore values with a lower one.
//
// # Idempotent writes
//
// After a crash or a failed call, the index may receive documents that it has already stored. Each document therefore
// needs an ID, and writing it must replace any document with the same ID.
package feed
