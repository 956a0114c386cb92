"""The examples of docs/guides do what their pages say."""
