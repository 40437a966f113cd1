package bridge

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore/internal/protocol/tcpext"
)

func TestPageProofIsEnough(t *testing.T) {
	var (
		first   = tcpext.Part{OmitLast: true}
		further = tcpext.Part{Continues: true, OmitLast: true}
		ofPager = tcpext.Part{Continues: true}
	)
	for name, tt := range map[string]struct {
		part  tcpext.Part
		proof pageProof
		want  bool
	}{
		"the first page of a read":                   {first, pageProof{hasNewCall: true}, true},
		"the only page of a Pager":                   {tcpext.Part{}, pageProof{hasNewCall: true, isLastPage: true}, true},
		"a page from the open call":                  {further, pageProof{}, true},
		"the last page from the open call":           {further, pageProof{isLastPage: true}, true},
		"a new call that overlaps":                   {further, pageProof{hasNewCall: true, overlaps: true}, true},
		"a last call that overlaps":                  {further, pageProof{hasNewCall: true, overlaps: true, isLastPage: true}, true},
		"a new call that does not overlap":           {further, pageProof{hasNewCall: true}, false},
		"a last call that does not overlap":          {further, pageProof{hasNewCall: true, isLastPage: true}, false},
		"a Pager's page from the open call":          {ofPager, pageProof{}, true},
		"a Pager's new call that overlaps":           {ofPager, pageProof{hasNewCall: true, overlaps: true}, true},
		"a Pager's new call that does not overlap":   {ofPager, pageProof{hasNewCall: true}, false},
		"a Pager's last page, although it overlaps":  {ofPager, pageProof{hasNewCall: true, overlaps: true, isLastPage: true}, false},
		"a Pager's last page, even of the open call": {ofPager, pageProof{isLastPage: true}, false},
	} {
		require.Equal(t, tt.want, tt.proof.isEnough(tt.part), name)
	}
}
