// Package dynamostorage stores the events and snapshots of package eventsrc in a table of Amazon DynamoDB.
//
//	storage := dynamostorage.New(dynamodb.NewFromConfig(awsConfig), "events")
//	stream := eventsrc.NewStream(storage, "account", accountEvents)
//	accounts := eventsrc.NewView(stream, eventsrc.ViewConfig[AccountEvent, Account]{Evolve: evolve, Snapshots: storage})
//
// Create the table with CreateTable, or with your own tools: the partition key is streamName (a string), and the sort key
// is firstEvent (a number). Programs need the permissions dynamodb:Query, PutItem, UpdateItem and DeleteItem. Streams
// and eventsrc.CopyStreams also need Scan, and CreateTable needs CreateTable and DescribeTable. All programs must use the table
// in the same AWS region, because only there each read sees the last write.
//
// # Limits
//
// The events of one append are one item, so that all or none are stored. DynamoDB allows 400 KB for an item. More events
// give a *TooLargeError, and nothing is stored.
//
// The time of an event is that of the computer that has stored it.
package dynamostorage
