import { render } from "preact";
import { startSession } from "./api/login";
import { App } from "./app/App";
import { startMonitor } from "./app/monitor";
import { startRouter } from "./app/router";
import { startTheme } from "./app/theme";
import "./styles/index.css";

startTheme();
startRouter();
startMonitor();
void startSession();
const root = document.getElementById("app");
if (root) render(<App />, root);
