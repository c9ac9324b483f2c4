package ranges

import "time"

// NewsInterval is how often a node tells some of its neighbours about its new pieces.
const NewsInterval = 25 * time.Millisecond

// A node tells minNewsTurns neighbours in each NewsInterval, or one for each newsBytes that it has received.
const minNewsTurns, newsBytes = 2, 1 << 20

// NewsTurns returns how many neighbours a node tells after it has received n bytes of a layer in a NewsInterval. The
// neighbours take turns, so the number of messages does not depend on how many there are.
func NewsTurns(n int64) int { return int(max(minNewsTurns, n/newsBytes)) }
