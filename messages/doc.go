// Package messages encodes and decodes the frames and messages of the EventStoreDB TCP protocol. Applications need it
// only to send raw requests with eventstore.Client.Call, or to name a [Command] in a hook or a test.
//
// [AppendFrame] encodes a [Request], and a [Reader] returns the [Frame] values in a byte stream:
//
//	b, err := messages.AppendFrame(nil, messages.ID{1}, nil, messages.Raw(messages.Ping, []byte("hello")))
//	if err != nil {
//		return err
//	}
//	frame, err := messages.NewReader(bytes.NewReader(b), 0).Next()
//
// Package [pb] has generated types for all messages, which [Of] turns into requests. The frequent messages for writes,
// reads, subscriptions and acks also have a faster form in this package, such as [Append] and [StreamPage], which
// encodes by appending to a slice and decodes without copying. A fuzz test checks that both forms agree.
//
// Decoding treats a missing field as zero, because servers from 22.6 on omit zero values. Encoding writes every field
// that the protocol requires.
//
// Nothing in this package starts a goroutine, blocks on anything but the io.Reader that you pass, or panics on any
// input.
package messages
