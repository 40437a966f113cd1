package messages

import "strconv"

// Command identifies the kind of a frame's body. It is the first byte after the length prefix.
type Command byte

// The commands that clients and servers exchange. The codes 05 to 17 are for connections between nodes.
const (
	HeartbeatRequest  Command = 0x01 // sent by either side
	HeartbeatResponse Command = 0x02
	Ping              Command = 0x03
	Pong              Command = 0x04 // repeats the body of the Ping

	WriteEvents                Command = 0x82
	WriteEventsCompleted       Command = 0x83
	TransactionStart           Command = 0x84
	TransactionStartCompleted  Command = 0x85
	TransactionWrite           Command = 0x86
	TransactionWriteCompleted  Command = 0x87
	TransactionCommit          Command = 0x88
	TransactionCommitCompleted Command = 0x89
	DeleteStream               Command = 0x8A
	DeleteStreamCompleted      Command = 0x8B

	ReadEvent                              Command = 0xB0
	ReadEventCompleted                     Command = 0xB1
	ReadStreamEventsForward                Command = 0xB2
	ReadStreamEventsForwardCompleted       Command = 0xB3
	ReadStreamEventsBackward               Command = 0xB4
	ReadStreamEventsBackwardCompleted      Command = 0xB5
	ReadAllEventsForward                   Command = 0xB6
	ReadAllEventsForwardCompleted          Command = 0xB7
	ReadAllEventsBackward                  Command = 0xB8
	ReadAllEventsBackwardCompleted         Command = 0xB9
	FilteredReadAllEventsForward           Command = 0xBA // all filtered commands: servers from 20.6 on
	FilteredReadAllEventsForwardCompleted  Command = 0xBB
	FilteredReadAllEventsBackward          Command = 0xBC
	FilteredReadAllEventsBackwardCompleted Command = 0xBE // 0xBD is not used

	SubscribeToStream                         Command = 0xC0
	SubscriptionConfirmation                  Command = 0xC1
	StreamEventAppeared                       Command = 0xC2
	UnsubscribeFromStream                     Command = 0xC3
	SubscriptionDropped                       Command = 0xC4
	ConnectToPersistentSubscription           Command = 0xC5
	PersistentSubscriptionConfirmation        Command = 0xC6
	PersistentSubscriptionStreamEventAppeared Command = 0xC7
	CreatePersistentSubscription              Command = 0xC8
	CreatePersistentSubscriptionCompleted     Command = 0xC9
	DeletePersistentSubscription              Command = 0xCA
	DeletePersistentSubscriptionCompleted     Command = 0xCB
	PersistentSubscriptionAckEvents           Command = 0xCC
	PersistentSubscriptionNakEvents           Command = 0xCD
	UpdatePersistentSubscription              Command = 0xCE
	UpdatePersistentSubscriptionCompleted     Command = 0xCF

	ScavengeDatabase          Command = 0xD0
	ScavengeDatabaseCompleted Command = 0xD1
	FilteredSubscribeToStream Command = 0xD2
	CheckpointReached         Command = 0xD3

	BadRequest       Command = 0xF0 // the body is a plain-text message
	NotHandled       Command = 0xF1
	Authenticate     Command = 0xF2 // checks the credentials of the frame
	Authenticated    Command = 0xF3
	NotAuthenticated Command = 0xF4 // the body is a plain-text message
	IdentifyClient   Command = 0xF5 // servers from 3.9.4 on
	ClientIdentified Command = 0xF6
)

// These codes are never sent to a server. They only label operations that TCP lacks, for hooks such as tracing.
const (
	appendStreams Command = 0xE0
	// getGroupInfo names the operation that reads the settings of a persistent subscription group.
	getGroupInfo Command = 0xE3
)

var commandNames = [256]string{
	HeartbeatRequest:                          "HeartbeatRequest",
	HeartbeatResponse:                         "HeartbeatResponse",
	Ping:                                      "Ping",
	Pong:                                      "Pong",
	WriteEvents:                               "WriteEvents",
	WriteEventsCompleted:                      "WriteEventsCompleted",
	TransactionStart:                          "TransactionStart",
	TransactionStartCompleted:                 "TransactionStartCompleted",
	TransactionWrite:                          "TransactionWrite",
	TransactionWriteCompleted:                 "TransactionWriteCompleted",
	TransactionCommit:                         "TransactionCommit",
	TransactionCommitCompleted:                "TransactionCommitCompleted",
	DeleteStream:                              "DeleteStream",
	DeleteStreamCompleted:                     "DeleteStreamCompleted",
	ReadEvent:                                 "ReadEvent",
	ReadEventCompleted:                        "ReadEventCompleted",
	ReadStreamEventsForward:                   "ReadStreamEventsForward",
	ReadStreamEventsForwardCompleted:          "ReadStreamEventsForwardCompleted",
	ReadStreamEventsBackward:                  "ReadStreamEventsBackward",
	ReadStreamEventsBackwardCompleted:         "ReadStreamEventsBackwardCompleted",
	ReadAllEventsForward:                      "ReadAllEventsForward",
	ReadAllEventsForwardCompleted:             "ReadAllEventsForwardCompleted",
	ReadAllEventsBackward:                     "ReadAllEventsBackward",
	ReadAllEventsBackwardCompleted:            "ReadAllEventsBackwardCompleted",
	FilteredReadAllEventsForward:              "FilteredReadAllEventsForward",
	FilteredReadAllEventsForwardCompleted:     "FilteredReadAllEventsForwardCompleted",
	FilteredReadAllEventsBackward:             "FilteredReadAllEventsBackward",
	FilteredReadAllEventsBackwardCompleted:    "FilteredReadAllEventsBackwardCompleted",
	SubscribeToStream:                         "SubscribeToStream",
	SubscriptionConfirmation:                  "SubscriptionConfirmation",
	StreamEventAppeared:                       "StreamEventAppeared",
	UnsubscribeFromStream:                     "UnsubscribeFromStream",
	SubscriptionDropped:                       "SubscriptionDropped",
	ConnectToPersistentSubscription:           "ConnectToPersistentSubscription",
	PersistentSubscriptionConfirmation:        "PersistentSubscriptionConfirmation",
	PersistentSubscriptionStreamEventAppeared: "PersistentSubscriptionStreamEventAppeared",
	CreatePersistentSubscription:              "CreatePersistentSubscription",
	CreatePersistentSubscriptionCompleted:     "CreatePersistentSubscriptionCompleted",
	DeletePersistentSubscription:              "DeletePersistentSubscription",
	DeletePersistentSubscriptionCompleted:     "DeletePersistentSubscriptionCompleted",
	PersistentSubscriptionAckEvents:           "PersistentSubscriptionAckEvents",
	PersistentSubscriptionNakEvents:           "PersistentSubscriptionNakEvents",
	UpdatePersistentSubscription:              "UpdatePersistentSubscription",
	UpdatePersistentSubscriptionCompleted:     "UpdatePersistentSubscriptionCompleted",
	ScavengeDatabase:                          "ScavengeDatabase",
	ScavengeDatabaseCompleted:                 "ScavengeDatabaseCompleted",
	FilteredSubscribeToStream:                 "FilteredSubscribeToStream",
	CheckpointReached:                         "CheckpointReached",
	BadRequest:                                "BadRequest",
	NotHandled:                                "NotHandled",
	Authenticate:                              "Authenticate",
	Authenticated:                             "Authenticated",
	NotAuthenticated:                          "NotAuthenticated",
	IdentifyClient:                            "IdentifyClient",
	ClientIdentified:                          "ClientIdentified",
}

// String returns the name of the command in the protocol, or its code if it has no name.
func (c Command) String() string {
	if s := commandNames[c]; s != "" {
		return s
	}

	switch c {
	case appendStreams:
		return "AppendStreams"
	case getGroupInfo:
		return "GetGroupInfo"
	}
	return "command 0x" + strconv.FormatUint(uint64(c), 16)
}

// Known reports whether c is one of the exported commands.
func (c Command) Known() bool { return commandNames[c] != "" }
