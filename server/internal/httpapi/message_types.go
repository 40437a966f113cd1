package httpapi

import "github.com/goeventstore/eventstore/server/internal/core"

// messageType identifies one of EventStoreDB's internal message types. Many of its JSON replies include a numeric ID
// for the type, so our replies do too. The IDs differ between versions.
type messageType int

const (
	typePing messageType = iota
	typeUserUpdate
	typeUserDetails
	typeUserList
	typeUserCurrent
	typeGroupCreated
	typeGroupUpdated
	typeGroupDeleted
	typeGroupReplayed
	typeProjectionUpdated
	typeProjectionQuery
	typeProjectionConfig
)

// messageNumbers holds the numeric ID of one message type in each range of EventStoreDB versions. The ranges change at
// 20.6, 21.6 (since2110), 22.6 and 23.10. label is a category name that replies include from 23.10 on.
type messageNumbers struct {
	before20, since20, since2110, since226, since2310 int
	label                                             string
}

// messageTypes lists the numeric IDs of each message type, as recorded from real servers.
//
// The typeProjection rows are a guess for 20.10: we put them as far above the typeUser rows as in later versions.
var messageTypes = [...]messageNumbers{
	typePing:              {177, 105, 112, 113, 123, "Http"},
	typeUserUpdate:        {50, 228, 236, 238, 259, "Other"},
	typeUserDetails:       {51, 229, 237, 239, 260, "Other"},
	typeUserList:          {52, 230, 238, 240, 261, "Other"},
	typeUserCurrent:       {53, 231, 239, 241, 262, "Other"},
	typeGroupCreated:      {144, 42, 43, 43, 48, "ClientMessageCompleted"},
	typeGroupUpdated:      {146, 44, 47, 47, 52, "ClientMessageCompleted"},
	typeGroupDeleted:      {150, 48, 53, 53, 58, "ClientMessageCompleted"},
	typeGroupReplayed:     {157, 55, 62, 62, 67, "OtherClientMessage"},
	typeProjectionUpdated: {293, 287, 295, 297, 318, "Projections"},
	typeProjectionQuery:   {298, 292, 300, 302, 323, "Projections"},
	typeProjectionConfig:  {308, 293, 301, 303, 324, "Projections"},
}

// messageID is embedded in JSON replies to add the fields in which EventStoreDB reports its internal message type.
type messageID struct {
	Number int    `json:"msgTypeId"`
	Label  string `json:"label,omitempty"`
}

func (a *api) messageID(t messageType) messageID {
	n := &messageTypes[t]
	switch {
	case a.since(core.Generation2310):
		return messageID{n.since2310, n.label}
	case a.since(core.Generation226):
		return messageID{n.since226, ""}
	case a.since(core.Generation2110):
		return messageID{n.since2110, ""}
	case a.since(core.Generation20):
		return messageID{n.since20, ""}
	default:
		return messageID{n.before20, ""}
	}
}
