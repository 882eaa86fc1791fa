/** `URLPattern`. */
import { URLPattern } from "urlpattern-polyfill/urlpattern";

globalThis.URLPattern = URLPattern;
