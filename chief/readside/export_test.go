package readside

import "time"

func init() { replayDelay = 50 * time.Millisecond }
