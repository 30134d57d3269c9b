//! Turns turbo.json and its workspaces into an action graph.
