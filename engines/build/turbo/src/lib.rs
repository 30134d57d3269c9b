//! Turns turbo.json and its workspaces into an action graph, and speaks its remote cache protocol.
