// Package dynamostorage stores the events and snapshots of package [eventsrc] in an Amazon DynamoDB table.
//
//	storage := dynamostorage.New(dynamodb.NewFromConfig(awsConfig), "events")
//	stream := eventsrc.NewStream(storage, "account", accountEvents)
//	accounts := eventsrc.NewView(stream, eventsrc.ViewConfig[AccountEvent, Account]{Evolve: evolve})
//
// For streams with thousands of events, the same storage can serve as [eventsrc.ViewConfig.Snapshots].
//
// Create the table with [CreateTable] or with your own tools. Its partition key is streamName (a string), and its sort
// key is firstEvent (a number).
//
// Programs need the IAM permissions dynamodb:Query, PutItem, UpdateItem and DeleteItem. [Storage.Streams] and
// [eventsrc.CopyStreams] also need Scan, and CreateTable needs CreateTable and DescribeTable. All programs must access
// the table in the same AWS region, because reads are strongly consistent only within a region.
//
// # Limits
//
// To make an append atomic, its events are stored as a single item, which DynamoDB limits to 400 KB. A larger append
// fails with a [*TooLargeError] and stores nothing.
//
// Event timestamps come from the writer's clock.
package dynamostorage
