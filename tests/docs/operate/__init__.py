"""The examples of docs/operate do what their pages say."""
