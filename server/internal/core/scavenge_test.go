package core

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func TestTimeSpans(t *testing.T) {
	for d, want := range map[time.Duration]string{
		0: "00:00:00", 58_700: "00:00:00.0000587", time.Second: "00:00:01", 61*time.Minute + 1500*time.Millisecond: "01:01:01.5000000",
		25*time.Hour + time.Minute: "1.01:01:00",
	} {
		require.Equal(t, want, timeSpan(d))
	}
}
