// Package subscribepb contains the subscription messages of Chief of State. They are separate from package chiefpb,
// which has different messages with the same names.
package subscribepb

//go:generate go run -C ../../../internal/tools ./protogen -src ../.. -out ../.. chief/internal/subscribepb/subscribe.proto
