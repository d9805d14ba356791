"""Who can reach the keys, through each port of the nodes and of the gateway."""
