// Package subscribepb has the messages of the subscriptions of Chief of State. Package chiefpb has other messages with the
// same names.
package subscribepb

//go:generate go run -C ../../../internal/tools ./protogen -src ../.. -out ../.. chief/internal/subscribepb/subscribe.proto
